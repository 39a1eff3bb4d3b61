"""The record of a fork in raft.db."""

from pathlib import Path

import pytest

from raft.history import Fork
from raft.interface import LogError, SnapshotMeta
from raft.options import NodeOptions
from raft.raft_log import RaftLog
from raft.storage.log_storage import LogStorage
from raft.storage.salvage import find_salvage, restart_with
from raft.storage.summary import summarize
from tests.raft.logs import entries, hard, path, ready, table  # noqa: F401 - fixtures
from tests.raft.members import Machine

FORK = Fork((1 << 64) - 1, 4, 5, "a reason", conceded=True)


@pytest.fixture
def forked(path: Path) -> Path:  # noqa: F811
    """After a crash."""
    storage = LogStorage.open(path)
    storage.set_identity(7, 8)
    storage.write([ready(1, entries(1, 5), hard(1, 0))])
    version = summarize(path).format_version
    recording = ready(2, hard_state=hard(1, 4))
    recording.fork = FORK
    storage.write([recording])
    storage.abandon()
    assert summarize(path).format_version == version
    return path


def test_fork_is_durable_with_its_commit_index(forked: Path) -> None:
    storage = LogStorage.open(forked)
    assert (storage.fork, storage.hard_state.commit) == (FORK, 4)
    storage.close()
    assert summarize(forked).fork == FORK


def test_fork_outlasts_a_repair_of_the_log(forked: Path) -> None:
    restart_with(forked, find_salvage(forked, 2, 1))
    assert summarize(forked).fork == FORK


@pytest.mark.parametrize(
    "end",
    [
        lambda storage: storage.write([ready(1, hard_state=hard(1, 4))]),
        lambda storage: storage.start_new_cluster(9, generation=2),
        lambda storage: storage.append(entries(6, 6)),
    ],
    ids=["proof", "recovery", "a version that ignores it"],
)
def test_fork_ends(forked: Path, end) -> None:
    storage = LogStorage.open(forked)
    end(storage)
    storage.abandon()
    assert summarize(forked).fork is None


async def test_member_with_a_fork_adopts_no_store(forked: Path) -> None:
    options = NodeOptions(election_ticks=100_000)
    log = RaftLog(LogStorage.open(forked), cluster_id=7, member_id=8, options=options)
    await log.start(machine := Machine())
    try:
        with pytest.raises(LogError, match=FORK.reason):
            await log.adopt_store(4, accepted=(SnapshotMeta(4, 1, machine.membership()), 2))
    finally:
        await log.stop()
    assert summarize(forked).generation == 1
