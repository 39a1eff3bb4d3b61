"""The transaction that short batches leave open is committed soon, also without a read."""

import asyncio
import threading
from pathlib import Path

import pytest

from kvshim.base.errors import StorageError
from kvshim.base.types import EventKind
from kvshim.cluster.upkeep import idle_commit
from kvshim.cluster.upkeep.idle_commit import IdleCommit
from kvshim.store.backend import backend
from kvshim.store.mvcc.events import Event
from kvshim.store.mvcc.store import Store
from tests.store.backend.support import open_store, put
from tests.support.waiting import wait_until


def write(store: Store, idle: IdleCommit, index: int, key: bytes = b"key") -> None:
    put(store, key, b"value", index, stays_open=True)
    idle.observe([Event(EventKind.PUT, store.revision, 0, key, (), None)], ())


async def test_idle_commit_follows_a_short_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backend, "COMMIT_SECONDS", 0.0)
    store = open_store(tmp_path / "kv-1.db")
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: None)
    write(store, idle, 1)  # the first batch after a start is committed at once
    for index in (2, 3):
        write(store, idle, index)
        assert store.has_pending
        await asyncio.sleep(0.05)
        assert not store.has_pending
    store.close()


@pytest.mark.parametrize("is_cache", [False, True])
async def test_leases_wait_for_another_write_except_in_a_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_cache: bool
) -> None:
    monkeypatch.setattr(backend, "COMMIT_SECONDS", 0.0)
    store = open_store(tmp_path / "kv-1.db", checkpoint_seconds=3600)
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: None, is_cache=is_cache)
    write(store, idle, 1)
    write(store, idle, 2, b"/registry/leases/kube-system/k3s")
    write(store, idle, 3, b"/registry/masterleases/10.0.0.1")
    idle.observe([], ())  # a grant
    await asyncio.sleep(0.05)
    assert store.has_pending != is_cache
    write(store, idle, 4, b"/registry/leasesets/default/other")
    await asyncio.sleep(0.05)
    assert not store.has_pending
    store.close()


async def test_waiting_leases_save_the_commit_index(tmp_path: Path) -> None:
    store, saved = open_store(tmp_path / "kv-1.db", checkpoint_seconds=3600), []
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: saved.append(store.applied_index))
    for index in (1, 2, 3, 4):
        write(store, idle, index, b"/registry/leases/kube-system/k3s")
        if index == 2:
            store.backend._writer.pending_since -= idle_commit.SAVE_COMMIT_SECONDS
    assert (saved, store.has_pending) == ([3], True)
    store.close()


async def test_idle_commit_is_not_postponed_by_writes(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    store = open_store(tmp_path / "kv-1.db")
    idle = IdleCommit(loop, store, lambda: None)
    write(store, idle, 1)
    assert idle._timer is None
    write(store, idle, 2)
    due = idle._timer
    assert due is not None
    assert due.when() <= loop.time() + backend.COMMIT_SECONDS
    write(store, idle, 3)
    assert idle._timer is due
    due.cancel()
    store.close()


async def test_idle_commit_gives_each_transaction_the_whole_delay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backend, "COMMIT_SECONDS", 3600.0)
    store = open_store(tmp_path / "kv-1.db")
    store.backend.checkpointer.stop()
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: None)
    for index in (1, 2):
        write(store, idle, index)
    store.backend._writer.pending_since -= 3600
    store.commit_pending()
    write(store, idle, 3)
    idle._on_timer()
    assert store.has_pending
    assert idle._timer is not None
    store.backend._writer.pending_since -= 3600
    write(store, idle, 4)
    idle._on_timer()
    assert not store.has_pending
    store.close()


async def test_idle_commit_ignores_a_failed_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store reports its failure itself, and that stops the node."""
    store = open_store(tmp_path / "kv-1.db")
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: None)

    def fail() -> None:
        raise StorageError("the disk is on fire")

    monkeypatch.setattr(store, "commit_pending", fail)
    idle._commit()
    store.close()


async def test_long_interval_saves_the_commit_index_and_commits_off_the_loop(
    tmp_path: Path,
) -> None:
    store = open_store(tmp_path / "kv-1.db", commit_seconds=300, checkpoint_seconds=3600)
    writer, saved, committers = store.backend._writer, [], []
    idle = IdleCommit(asyncio.get_running_loop(), store, lambda: saved.append(store.applied_index))
    for index in (1, 2):
        write(store, idle, index)
    writer.session.db.set_commit_hook(
        lambda: bool(committers.append(threading.current_thread().name))
    )
    idle._on_timer()
    writer.pending_since -= idle_commit.SAVE_COMMIT_SECONDS
    for index in (3, 4):
        write(store, idle, index)
        idle._on_timer()
    assert (saved, committers) == ([3], [])
    writer.pending_since -= 300
    idle._on_timer()
    wait_until(lambda: not store.has_pending)
    assert committers == ["checkpoint"]
    store.close()
