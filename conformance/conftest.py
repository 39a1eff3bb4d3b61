"""Options and fixtures of all conformance tests, above all the datastore under test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from conformance.scheduling import ON_REQUEST, group, rank
from conformance.summary import counted, lines, suite_of
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.interrupts import interrupts_reach_children


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--datastore=etcd`, which runs a story on etcd itself to prove the story right."""
    parser.addoption("--users", action="store_true", help="run conformance/users too")
    real = parser.getgroup("real cluster", "conformance/real_cluster (see its README.md)")
    real.addoption("--real-cluster", action="store_true", help="run its stories too")
    real.addoption("--save-after", metavar="STEP", help="make a checkpoint after this step")
    real.addoption("--resume-after", metavar="STEP", help="start from this step's checkpoint")
    real.addoption("--steps", metavar="STEP,...", help="run only these steps")
    real.addoption("--hold", action="store_true", help="keep the cluster when the story ends")
    parser.addoption(
        "--datastore",
        choices=["kvshim", "etcd", "kine"],
        default=Kind.KVSHIM.value,
        help="the server on trial; etcd shows that the test itself is right",
    )


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Print a line for each suite, with the checks that each datastore passed."""
    stats = terminalreporter.stats
    outcomes = ("passed", "failed", "error", "skipped")
    reports = [report for outcome in outcomes for report in stats.get(outcome, [])]
    table = counted(
        [report for report in reports if isinstance(report, pytest.TestReport)],
        Kind(config.getoption("--datastore")),
    )
    if table:
        terminalreporter.section("suites")
        for line in lines(table):
            terminalreporter.write_line(line)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    for option, folder in ON_REQUEST.items():
        if collection_path.is_relative_to(REPOSITORY / folder) and not config.getoption(option):
            return True
    return None


def pytest_configure() -> None:
    interrupts_reach_children()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start with the longest tests, and keep each group on one worker."""
    items.sort(key=lambda item: rank(suite_of(item.nodeid)))
    for item in items:
        if item.get_closest_marker("xdist_group") is None:
            name = group(item.path, suite_of(item.nodeid))
            item.add_marker(pytest.mark.xdist_group(name))


@pytest.fixture(scope="session")
def datastore_kind(request: pytest.FixtureRequest) -> Kind:
    """The server chosen on the command line."""
    return Kind(request.config.getoption("--datastore"))


@pytest.fixture
def datastore(datastore_kind: Kind, tmp_path: Path) -> Iterator[Datastore]:
    """A new running datastore for one test."""
    with Datastore(datastore_kind, tmp_path / "datastore") as started:
        yield started
