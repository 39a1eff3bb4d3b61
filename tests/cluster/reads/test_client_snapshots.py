"""Snapshots for clients: their number is limited, and a full disk or a stalled client ends them."""

import asyncio
import hashlib
import os
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from kvshim.base.errors import SnapshotFailed, SnapshotNeedsSpace
from kvshim.cluster.reads.reader import Reader
from kvshim.logs import Logger
from kvshim.serving.api import snapshots as sending
from kvshim.serving.api.snapshots import SNAPSHOTS_MAX, Snapshots
from kvshim.store.backend.last_backup import last_backup
from kvshim.store.exchange import export as exporting
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.store import Store
from tests.store.exchange.support import change, open_store, versions
from tests.support.fake_log import Log
from tests.support.importing import try_import
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.tiny_limits

PIECE_BYTES = 1000


class Lines:
    def info(self, event: object, **_: object) -> None:
        pass

    warn = info


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    found = open_store(tmp_path / "kv.db")
    for number in range(100):
        change(found, (b"k%d" % number, b"v" * 500))
    yield found
    found.close()


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """The directory of the snapshot files."""
    (tmp_path / "files").mkdir()
    (tmp_path / "files/lock").touch()
    return tmp_path / "files"


@pytest.fixture
async def snapshots(store: Store, directory: Path) -> AsyncIterator[Snapshots]:
    with ThreadPoolExecutor(2) as threads:
        log = Log((1,))
        log.leader_id, log.commit_index = 1, store.applied_index
        reader = Reader(store, log, threads, 5.0)
        yield Snapshots(store, reader, directory, lambda: 0, cast("Logger", Lines()))


def open_files(directory: Path) -> int:
    """Count the open files of this process in a directory, including deleted ones."""
    found = 0
    for fd in os.listdir("/proc/self/fd"):
        try:
            found += os.readlink(f"/proc/self/fd/{fd}").startswith(str(directory))
        except FileNotFoundError:
            continue
    return found


async def wait_open(directory: Path, count: int) -> None:
    """Wait until so many files are open, since a thread closes them."""
    await async_wait_until(lambda: open_files(directory) == count, 5)


async def test_snapshot_pieces_have_remaining_bytes_and_a_checksum(
    snapshots: Snapshots, directory: Path, tmp_path: Path
):
    pieces = [piece async for piece in snapshots.send(PIECE_BYTES, "me")]
    data = b"".join(piece for piece, _ in pieces[:-1])
    assert pieces[-1] == (hashlib.sha256(data).digest(), 0)
    left = len(data)
    for piece, remaining in pieces[:-1]:
        left -= len(piece)
        assert 0 < len(piece) <= PIECE_BYTES
        assert remaining == left
    assert left == 0
    (tmp_path / "s.db").write_bytes(data)
    assert len(versions(tmp_path / "s.db")) == 100
    await wait_open(directory, 0)
    assert sorted(os.listdir(directory)) == ["last-backup.json", "lock"]
    noted = last_backup(directory)
    assert noted is not None
    assert (noted.kind, noted.path, noted.revision) == (
        "snapshot",
        wording("snapshot.sent", to="me"),
        101,
    )


async def test_further_snapshots_wait_for_their_turn(snapshots: Snapshots, directory: Path):
    held = [snapshots.send(PIECE_BYTES, "me") for _ in range(SNAPSHOTS_MAX)]
    for pieces in held:
        await anext(pieces)
    assert open_files(directory) == SNAPSHOTS_MAX
    assert os.listdir(directory) == ["lock"]  # the files have no names, so a crash leaves none
    async with aclosing(snapshots.send(PIECE_BYTES, "me")) as pieces:
        waiting = asyncio.ensure_future(anext(pieces))
        await asyncio.wait([waiting], timeout=0.2)
        assert (waiting.done(), open_files(directory)) == (False, SNAPSHOTS_MAX)
        await held[0].aclose()
        await asyncio.wait_for(waiting, 30)
    await held[1].aclose()
    await wait_open(directory, 0)


async def test_snapshot_ends_when_its_client_disconnects(
    snapshots: Snapshots, directory: Path, store: Store, monkeypatch: pytest.MonkeyPatch
):
    entered, go_on = threading.Event(), threading.Event()
    step = Export.step

    def held(export: Export) -> bool:
        entered.set()
        go_on.wait(10)
        return step(export)

    monkeypatch.setattr(Export, "step", held)
    task = asyncio.ensure_future(anext(snapshots.send(PIECE_BYTES, "me")))
    assert await asyncio.to_thread(entered.wait, 10)
    assert store.retained_revisions.oldest() is not None
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert store.retained_revisions.oldest() is None
    await asyncio.sleep(0.05)
    assert open_files(directory) == 1  # a thread is writing to it
    go_on.set()
    await wait_open(directory, 0)
    # The limit is free again.
    for _ in range(SNAPSHOTS_MAX + 1):
        assert [piece async for piece in snapshots.send(PIECE_BYTES, "me")]
        await wait_open(directory, 0)


async def test_snapshot_ends_when_its_client_stops_reading(
    snapshots: Snapshots, directory: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(sending, "STALL_SECONDS_MAX", 0.05)
    monkeypatch.setattr(sending, "_READ_BYTES", PIECE_BYTES)
    stalled = snapshots.send(PIECE_BYTES, "me")
    await anext(stalled)
    assert open_files(directory) == 1
    await wait_open(directory, 0)
    with pytest.raises(SnapshotFailed, match=pattern(wording("snapshot.client_stalled"))):
        await anext(stalled)


async def test_snapshot_needs_disk_space_to_start(
    store: Store, directory: Path, monkeypatch: pytest.MonkeyPatch
):
    with ThreadPoolExecutor(1) as threads:
        reader = Reader(store, Log((1,)), threads, 5.0)
        greedy = Snapshots(store, reader, directory, lambda: 1 << 60, cast("Logger", Lines()))
        with pytest.raises(
            SnapshotNeedsSpace, match=pattern(wording("snapshot.no_space_for_client"))
        ):
            await anext(greedy.send(PIECE_BYTES, "me"))


async def test_snapshot_ends_before_the_disk_is_full(
    snapshots: Snapshots, directory: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(exporting, "STEP_ROWS", 10)
    pieces = snapshots.send(PIECE_BYTES, "me")
    looks = 0

    def fuller(_: object) -> os.statvfs_result:
        nonlocal looks
        looks += 1
        free = 1 << 20 if looks < 4 else 10
        return os.statvfs_result((4096, 4096, 1 << 30, free, free, 0, 0, 0, 0, 255))

    monkeypatch.setattr(os, "statvfs", fuller)
    with pytest.raises(SnapshotNeedsSpace):
        await anext(pieces)
    assert looks == 4
    await wait_open(directory, 0)


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("quorum_after", "deadline", "is_marked"),
    [(6.9, None, False), (7.1, None, True), (2.4, 5.0, False), (2.6, 5.0, True)],
)
async def test_snapshot_is_marked_unless_a_quorum_confirms_it_in_time(
    store: Store, directory: Path, quorum_after: float, deadline: float | None, is_marked: bool
):
    async def on_thread(function):
        return function()

    reader = SimpleNamespace(confirmed=lambda: asyncio.sleep(quorum_after), on_thread=on_thread)
    snapshots = Snapshots(store, reader, directory, lambda: 0, cast("Logger", Lines()))
    pieces = [piece async for piece, _ in snapshots.send(PIECE_BYTES, "me", deadline)]
    (file := directory / "s.db").write_bytes(b"".join(pieces))

    done = try_import(directory / "new", file)
    assert (done.keys is None) is is_marked
    assert says(done.stderr, wording("import.snapshot_unconfirmed", revision=101)) is is_marked
