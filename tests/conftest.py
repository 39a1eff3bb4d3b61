"""Options that every suite below shares: which datastore the black-box stories talk to."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.cluster.operator import local_nodes
from kvshim.config.model import TransportKind
from kvshim.machine.facts import unfinished
from tests.support.datastore import Kind
from tests.support.interrupts import interrupts_reach_children
from tests.system.sim.summary import pytest_terminal_summary

__all__ = ["pytest_terminal_summary"]

# Without --data-dir, a command would find the nodes of tests that run in parallel.
local_nodes.PROCESSES = Path(os.devnull)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--datastore",
        choices=[kind.value for kind in Kind if kind is not Kind.KINE],
        default=Kind.KVSHIM.value,
        help="the program the API stories run against; etcd shows that a story itself is right",
    )
    parser.addoption(
        "--transport",
        choices=[kind.value for kind in TransportKind],
        help="the transport that kvshim serves the API stories with, if not its default",
    )
    parser.addoption(
        "--record-golden",
        action="store_true",
        help="write what the datastore answers into the golden files; only with etcd",
    )


def pytest_configure(config: pytest.Config) -> None:
    for name in ("SUDO_USER", "SUDO_UID", "SUDO_GID"):  # as after `sudo make test`
        os.environ.pop(name, None)
    interrupts_reach_children()
    if config.getoption("--transport"):
        # The servers that tests start inherit it.
        os.environ["KVSHIM_TRANSPORT"] = config.getoption("--transport")
    config.addinivalue_line("markers", "kvshim_only: what etcd answers otherwise, or not at all")
    config.addinivalue_line("markers", "own_members: of a cluster whose members have a log")


@pytest.fixture
def thread_rules() -> Iterator[None]:
    """Fails a test that violates docs/dev/threads.md. It checks the objects created after it."""
    from tests.support.thread_rules import ThreadRules

    violations: dict[object, str] = {}
    with ThreadRules(violations.setdefault):
        yield
    assert not violations, "\n".join(violations.values())


@pytest.fixture(autouse=True)
def _patient_rereads() -> Iterator[None]:
    """A test that changes a file sees the change in its next call, however busy the machine is."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("raft.reread.WAIT_SECONDS_MAX", 30.0)
        yield


@pytest.fixture(autouse=True)
def _no_progress_lines() -> Iterator[None]:
    """The output of a command in this process does not depend on how busy the machine is."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvshim.cli.waiting.LINE_SECONDS", 3600.0)
        yield


@pytest.fixture(scope="session")
def _own_procedures(tmp_path_factory: pytest.TempPathFactory) -> None:
    """A procedure in this process meets neither those of other workers nor this machine's."""
    folder = tmp_path_factory.mktemp("procedures")
    for name in ("NOTE", "RESTORE", "LOCK", "OUTPUT"):
        setattr(unfinished, name, folder / name.lower())


@pytest.fixture(autouse=True)
def _no_unfinished_procedure(_own_procedures: None) -> None:
    """An earlier test's note would be a warning in this one's status."""
    for note in (unfinished.NOTE, unfinished.RESTORE):
        note.unlink(missing_ok=True)
