"""No test is lost between CI and `make test-all`."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def make(*arguments):
    command = ["make", "-s", "--no-print-directory", *arguments]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def test_every_nightly_test_belongs_to_a_part_that_runs_it():
    recipes = make("-n", "test-all")
    run = set(re.findall(r"pytest (\w+) -m '(nightly\(.*?\))", recipes))
    lost = [
        f"{path}: {mark}"
        for folder in ("tests", "conformance")
        for path in (ROOT / folder).rglob("*.py")
        for mark in re.findall(r"pytest\.mark\.(nightly(?:\(.*?\))?)", path.read_text())
        if (folder, mark) not in run
    ]
    assert not lost, "\n".join(lost)


def test_suites_page_lists_the_parts():
    section = (ROOT / "docs/suites.md").read_text().partition("| part | ")[2].partition("\n\n")[0]
    assert re.findall(r"^\| `([a-z0-9.-]+)`", section, re.MULTILINE) == make("test-parts").split()


def test_help_fits_a_terminal_and_points_to_the_other_targets():
    short, full = make("help"), make("help-all")
    common, every = (set(re.findall(r"(?m)^  make (\S+)", page)) for page in (short, full))
    assert len(common) == 12
    assert common < every
    assert max(map(len, short.splitlines())) <= 80
    assert short.endswith("make help-all\n")
