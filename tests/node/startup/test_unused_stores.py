"""A member has received a deposed leader's snapshot, and installed an earlier one after it."""

import errno
import shutil
from contextlib import closing

import pytest

from kvshim.base.errors import StartupError
from kvshim.node.startup import set_aside
from kvshim.node.startup.set_aside import copies_in
from kvshim.store.apply.members import store_cluster
from kvshim.store.backend.repairs import recorded_repairs
from raft.core.types import HardState
from raft.storage.log_storage import LogStorage
from tests.node.startup.data_dirs import KEYS, KINDS, recover
from tests.node.startup.lost_stores import copy_of, lost_store, record_fork, repair
from tests.node.startup.starting import others_are_down, refusal, served
from tests.raft.logs import ready
from tests.support.messages import says, wording

EARLY_KEYS = set(sorted(KEYS)[:10])


async def member_with_a_snapshot(root, kind="formed", later_terms=5):
    """`early` uses kv-2.db, and its kv-1.db is ahead of the log."""
    with others_are_down():
        made = await KINDS[kind](root / kind)
    (made.early / "kv-1.db").rename(made.early / "kv-2.db")
    shutil.copy(made.clean / "kv-1.db", made.early)
    with closing(LogStorage.open(made.early / "raft.db")) as log:
        state = log.hard_state
        later = HardState(state.term + later_terms, state.vote, state.commit)
        log.write([ready(0, hard_state=later)])
        log.set_generation(2)
    return made


def assert_moved_aside(made):
    assert not (made.early / "kv-1.db").exists()
    (kept,) = copies_in(made.early)
    assert kept.read_bytes() == (made.clean / "kv-1.db").read_bytes()


async def test_start_moves_the_snapshot_aside(tmp_path):
    made = await member_with_a_snapshot(tmp_path)

    assert await served(made.early, *made.flags) == EARLY_KEYS

    assert_moved_aside(made)
    assert recorded_repairs(made.early) == []


async def test_repair_of_the_store_moves_the_snapshot_aside(tmp_path):
    made = await member_with_a_snapshot(tmp_path)
    copy = copy_of(shutil.copytree(made.clean, tmp_path / "leader"))
    (made.early / "kv-2.db").write_bytes(b"not a database" * 1000)

    with lost_store(made.early) as lost:
        assert lost.finding
        repair(lost, copy)

    assert_moved_aside(made)
    assert await served(made.early, *made.flags) == KEYS


async def test_recovery_moves_the_snapshot_aside(tmp_path):
    made = await member_with_a_snapshot(tmp_path)

    recover(["--from-this-node", "--yes", "--data-dir", str(made.early)])

    assert_moved_aside(made)
    assert await served(made.early) == EARLY_KEYS


@pytest.mark.parametrize("follows_advice", [False, True])
async def test_start_continues_after_a_failed_move(tmp_path, monkeypatch, follows_advice):
    made = await member_with_a_snapshot(tmp_path)
    snapshot = made.early / "kv-1.db"

    def rename_only_the_wal(old, new):
        if old == snapshot:
            raise OSError(errno.EIO, "Input/output error")
        old.rename(new)

    with monkeypatch.context() as patch:
        patch.setattr(set_aside, "rename_unsynced", rename_only_the_wal)
        with pytest.raises(StartupError, match="Input/output error") as refused:
            await served(made.early, *made.flags)
    assert str(snapshot) in str(refused.value)
    if follows_advice:
        snapshot.rename(tmp_path / "elsewhere.db")

    assert await served(made.early, *made.flags) == EARLY_KEYS
    if not follows_advice:
        assert_moved_aside(made)


@pytest.mark.parametrize("doubt", ["sole member", "no later term", "fork", "other cluster"])
async def test_start_refuses_a_store_that_no_deposed_leader_explains(tmp_path, doubt):
    made = await member_with_a_snapshot(
        tmp_path,
        kind="plain" if doubt == "sole member" else "formed",
        later_terms=0 if doubt == "no later term" else 5,
    )
    if doubt == "fork":
        record_fork(made.early)
    if doubt == "other cluster":
        copy_of(made.early, lambda batch: store_cluster(batch, 7))

    said = await refusal(made.early, *made.flags)

    assert says(said, wording("data_dir.stray_store", path=made.early / "kv-1.db"))
