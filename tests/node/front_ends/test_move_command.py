"""When `kvshim move` makes another attempt, and that it ends, on a scripted cluster."""

import asyncio
import subprocess
import sys
from itertools import repeat

import pytest

from kvshim.base.errors import KvshimError, LogMoveRefused
from kvshim.node.front_ends import move_command
from kvshim.node.front_ends.move_command import INTERRUPTIONS_MAX, move_log
from raft.transport import CallRefused
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci

DATABASE = "postgresql://db/kvshim"


class ScriptedCluster:
    """Each attempt runs the next of `attempts`."""

    def __init__(self, attempts) -> None:
        self._attempts = iter(attempts)
        self.moved_to, self.has_leader, self.is_in_progress = "", True, False
        self.term, self.asked = 1, 0

    async def confirmed_term(self) -> int:
        if not self.has_leader:
            await asyncio.Event().wait()
        return self.term

    async def ask_leader(self, address: str) -> None:
        assert address == DATABASE
        assert not self.is_in_progress
        self.asked += 1
        next(self._attempts)(self)


def succeeds(cluster: ScriptedCluster) -> None:
    cluster.moved_to = DATABASE


def is_refused(_cluster: ScriptedCluster) -> None:
    raise CallRefused("refused", "member b is down")


def leader_changes(cluster: ScriptedCluster) -> None:
    cluster.term += 1
    raise LogMoveRefused("any text")


def leader_dies(cluster: ScriptedCluster) -> None:
    """Its successor takes the move back a little later."""
    cluster.term += 1
    cluster.is_in_progress = True
    asyncio.get_running_loop().call_later(0.02, setattr, cluster, "is_in_progress", False)
    raise ConnectionResetError


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(move_command, "RETRY_SECONDS", 0.001)
    monkeypatch.setattr(move_command, "POLL_SECONDS", 0.001)


@pytest.fixture
def short_recovery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(move_command, "RECOVERY_SECONDS_MAX", 0.05)


async def test_move_is_not_repeated_after_a_refusal_by_the_same_leader() -> None:
    cluster = ScriptedCluster([is_refused, succeeds])
    with pytest.raises(KvshimError, match="member b is down"):
        await move_log(cluster, DATABASE)
    assert cluster.asked == 1


async def test_move_waits_for_a_dead_leader_to_return() -> None:
    cluster = ScriptedCluster([leader_changes, leader_dies, is_refused, is_refused, succeeds])
    await move_log(cluster, DATABASE)
    assert (cluster.moved_to, cluster.asked) == (DATABASE, 5)


@pytest.mark.usefixtures("short_recovery")
async def test_move_names_a_dead_leader_that_does_not_return() -> None:
    cluster = ScriptedCluster([leader_dies, *repeat(is_refused, 1000)])
    with pytest.raises(KvshimError, match="member b is down"):
        await move_log(cluster, DATABASE)


async def test_move_gives_up_if_the_leader_keeps_changing() -> None:
    cluster = ScriptedCluster(repeat(leader_changes))
    expected = wording("move.leader_keeps_changing", "kvshim status", count=INTERRUPTIONS_MAX)
    with pytest.raises(KvshimError, match=pattern(expected)):
        await move_log(cluster, DATABASE)
    assert cluster.asked == INTERRUPTIONS_MAX


@pytest.mark.usefixtures("short_recovery")
async def test_move_ends_if_no_leader_is_elected() -> None:
    def quorum_is_lost(cluster: ScriptedCluster) -> None:
        cluster.has_leader = False
        raise ConnectionResetError

    cluster = ScriptedCluster([quorum_is_lost])
    with pytest.raises(
        KvshimError, match=pattern(wording("move.outcome_unknown", "kvshim status"))
    ):
        await move_log(cluster, DATABASE)
    assert cluster.asked == 1


async def test_move_to_another_database_is_not_reported_as_success() -> None:
    def another_command_wins(cluster: ScriptedCluster) -> None:
        cluster.moved_to = "postgresql://db/other"
        raise ConnectionResetError

    expected = wording("move.moved_elsewhere", address="postgresql://db/other")
    with pytest.raises(LogMoveRefused, match=pattern(expected)):
        await move_log(ScriptedCluster([another_command_wins]), DATABASE)


IMPORT_THREAD = """
import asyncio, contextlib, sys, threading
from kvshim.node.front_ends.log_move import _open_database
from raft.interface import LogError

def report(event, arguments):
    if event == "import" and arguments[0] == "psycopg":
        print("event loop" if threading.current_thread() is threading.main_thread() else "thread")

sys.addaudithook(report)
with contextlib.suppress(LogError):
    asyncio.run(_open_database("not an address"))
"""


def test_move_loads_psycopg_without_blocking_the_heartbeats() -> None:
    command = [sys.executable, "-c", IMPORT_THREAD]
    assert subprocess.check_output(command, text=True, timeout=60) == "thread\n"
