"""Log lines about leaders: `quorum lost` is for alerts, so a handover does not cause it."""

import asyncio
from collections.abc import Callable

from kvshim.admin.status import Cause, Severity
from kvshim.cluster.operator.leader_changes import LeaderChangeLog
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.logs import LogEvent, make_logger

ELECTION_SECONDS = 0.02
CAUSE = Cause("no-quorum", Severity.CRITICAL, "no leader: 1 of 3", "start b and c")


class Lines:
    """The log's lines; `wait` returns the next one."""

    def __init__(self) -> None:
        self.queue: asyncio.Queue[dict[str, object]] = asyncio.Queue()
        self.logger = make_logger(self, [self._keep], 10)

    def _keep(self, _level: str, fields: dict[str, object]) -> bytes:
        self.queue.put_nowait(dict(fields))
        return b""

    def write(self, _line: bytes) -> None: ...

    async def wait(self) -> dict[str, object]:
        return await asyncio.wait_for(self.queue.get(), 10)


def log_of(why: Callable[[], Cause | None] = lambda: CAUSE) -> tuple[Leadership, Lines]:
    leadership, lines = Leadership(1, ELECTION_SECONDS), Lines()
    LeaderChangeLog(leadership, lines.logger, why, grace_seconds=ELECTION_SECONDS)
    return leadership, lines


async def test_leader_changes_log_a_handover_as_no_lost_quorum() -> None:
    leadership, lines = log_of()
    for term, leader in ((2, 1), (3, 0), (3, 2), (4, 0), (4, 3)):
        leadership.observe(leader, term)
    assert [(await lines.wait())["leader"] for _ in range(3)] == ["1", "2", "3"]
    assert lines.queue.empty()


async def test_leader_changes_log_a_lost_quorum_once_with_its_cause() -> None:
    leadership, lines = log_of()
    leadership.observe(2, 2)
    leadership.observe(0, 2)
    assert (await lines.wait())["event"] == LogEvent.LEADER_CHANGED
    lost = await lines.wait()
    assert (lost["event"], lost["reason"], lost["advice"]) == (
        LogEvent.QUORUM_LOST,
        "no leader: 1 of 3",
        "start b and c",
    )
    for term in range(3, 9):  # elections without a winner
        leadership.observe(0, term)
        await asyncio.sleep(ELECTION_SECONDS)
    leadership.observe(3, 9)
    back = await lines.wait()
    assert back["event"] == LogEvent.QUORUM_BACK
    seconds = back["after_seconds"]
    assert isinstance(seconds, float)
    assert seconds >= 0.1
    assert (await lines.wait())["event"] == LogEvent.LEADER_CHANGED


async def test_leader_changes_log_a_missing_leader_at_the_start() -> None:
    leadership, lines = log_of()
    leadership.start()
    assert (await lines.wait())["event"] == LogEvent.QUORUM_LOST


async def test_leader_changes_log_nothing_without_a_cause() -> None:
    asked = asyncio.Event()

    def why() -> None:
        asked.set()

    leadership, lines = log_of(why)
    leadership.start()
    await asyncio.wait_for(asked.wait(), 10)
    assert lines.queue.empty()
