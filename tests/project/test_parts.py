"""No target or part is lost. conformance/test_tiers.py checks the same for each test."""

import ast
import re

import pytest

from scripts.parts import recorded
from tests.project.makefile import ROOT, make


@pytest.fixture(scope="module")
def recipes():
    """The commands and targets of all parts, and of CI, which test_ci.py compares with these."""
    parts = [f"part/{part}" for part in make("test-parts").split()]
    return make("-nr", "--debug=b", "test", "test-long", "conformance", *parts)


def test_every_nightly_test_belongs_to_a_part_that_runs_it(recipes):
    run = set(re.findall(r"pytest (\w+) -m '(nightly\(.*?\))", recipes))
    lost = [
        f"{path}: {mark}"
        for folder in ("tests", "conformance")
        for path in (ROOT / folder).rglob("*.py")
        for mark in re.findall(r"pytest\.mark\.(nightly(?:\(.*?\))?)", path.read_text())
        if (folder, mark) not in run
    ]
    assert not lost, "\n".join(lost)


def test_every_test_target_and_demo_runs_in_ci_or_in_a_part(recipes):
    page = make("help-all")
    section = page.partition("\nTest\n")[2].partition("\n\n")[0]
    targets = {*re.findall(r"(?m)^  make (\S+)", section), *re.findall(r"make (demo-\S+)", page)}
    run = set(re.findall(r"Must remake target [`'](\S+)'", recipes))
    naming_parts = {"gate", "test-all", "test-oldest", "test-parts", "test-results", "real-cluster"}
    assert targets - run == naming_parts


def test_recorded_results_belong_to_parts(monkeypatch):
    """A failure under a part's former name could never be cleared."""
    monkeypatch.chdir(ROOT)
    assert set(recorded()) <= set(make("test-parts").split())


def test_every_test_of_the_real_cluster_names_its_part():
    """CI does not collect that folder, so a test without the mark would never run."""
    lost = [
        f"{path.name}: {node.name}"
        for path in (ROOT / "conformance/real_cluster").rglob("test_*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
        if not any("part='real-cluster-" in ast.unparse(mark) for mark in node.decorator_list)
    ]
    assert lost == []


def test_no_test_file_is_outside_the_folders_that_pytest_is_given():
    folders = ("bench", "deploy", "docs", "kvshim", "pglog", "raft", "scripts")
    assert [path for folder in folders for path in (ROOT / folder).rglob("test_*.py")] == []


def test_part_pairs_has_all_nightly_tests_of_pairs():
    files = [*ROOT.glob("tests/system/pair/*.py"), *ROOT.glob("conformance/pair/*.py")]
    elsewhere = re.compile(r'nightly\(part="(?!pairs")')
    assert [path for path in files if elsewhere.search(path.read_text())] == []


def test_suites_page_lists_the_parts():
    tables = re.findall(r"(?s)\| part \| .*?\n\n", (ROOT / "docs/dev/suites.md").read_text())
    gate, rotation = (re.findall(r"(?m)^\| `([a-z0-9.-]+)`", table) for table in tables)
    assert gate == make("gate/parts").split()
    assert gate + rotation == make("test-parts").split()


def test_help_fits_a_terminal_and_points_to_the_other_targets():
    short, full = make("help"), make("help-all")
    common, every = (set(re.findall(r"(?m)^  make (\S+)", page)) for page in (short, full))
    assert common < every
    assert max(map(len, short.splitlines())) <= 80
    assert short.endswith("make help-all\n")
