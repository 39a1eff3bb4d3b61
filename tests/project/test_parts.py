"""No target or part is lost. conformance/test_tiers.py checks the same for each test."""

import re

import pytest

from scripts import gate, parts
from tests.project.makefile import ROOT, make

GATE_MINUTES_MAX = 90


@pytest.fixture(autouse=True)
def _in_root(monkeypatch):
    monkeypatch.chdir(ROOT)


def test_every_target_for_a_single_suite_runs_in_a_part():
    section = make("help-all").partition("\nRun one suite for longer\n")[2].partition("\n\n")[0]
    targets = set(re.findall(r"(?m)^  make (\S+)", section))
    run = set(re.findall(r"\bmake ([a-z-]+)", parts.TABLE.read_text()))
    assert targets
    assert targets - run == set()


def test_recorded_results_belong_to_parts():
    """A failure under a part's former name could never be cleared."""
    assert set(gate.recorded()) <= set(parts.runs())


def test_no_test_file_is_outside_the_folders_that_pytest_is_given():
    folders = ("bench", "deploy", "docs", "kvshim", "pglog", "raft", "scripts")
    assert [path for folder in folders for path in (ROOT / folder).rglob("test_*.py")] == []


def test_part_pairs_has_all_nightly_tests_of_pairs():
    files = [*ROOT.glob("tests/system/pair/*.py"), *ROOT.glob("conformance/pair/*.py")]
    elsewhere = re.compile(r'nightly\(part="(?!pairs")')
    assert [path for path in files if elsewhere.search(path.read_text())] == []


def test_suites_page_lists_the_parts():
    assert parts.PAGE.read_text() == parts.page(), "run: python -m scripts.parts page"
    assert all(f"\n| `{name}` |" in parts.page() for name in parts.runs())


def test_gate_fits_its_time():
    assert sum(part.minutes for part in parts.table() if part.is_in_gate) <= GATE_MINUTES_MAX


def test_help_fits_a_terminal_and_points_to_the_other_targets():
    short, full = make("help"), make("help-all")
    common, every = (set(re.findall(r"(?m)^  make (\S+)", page)) for page in (short, full))
    assert common < every
    assert max(map(len, short.splitlines())) <= 80
    assert short.endswith("make help-all\n")
