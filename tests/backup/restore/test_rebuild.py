"""Stores made from a copy and the changes after it, and the detection of damage."""

import asyncio
import gc
import json
import shutil
import weakref
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest import mock

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import Timeline
from kvshim.backup.layout.encryption import Cipher, KeyFileError, cipher_for
from kvshim.backup.layout.names import EntryName
from kvshim.backup.restore import rebuild
from kvshim.backup.restore.rebuild import (
    DamagedBackup,
    NewerFormat,
    ReplayResult,
    check_format_version,
    fetch_full_backup,
    replay_changes,
)
from kvshim.base.version import FORMAT_VERSION
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.store import Store
from tests.support.backups import CLUSTER, Source, content
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

SECRET = "a passphrase of some length"
CIPHER = cipher_for(SECRET, CLUSTER)


@pytest.fixture(scope="module", params=["plain", "encrypted"])
def written(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Source]:
    """Copies at entries 1, 201 and 401, and changes up to 500."""

    async def write() -> Source:
        place = await Folder.open(directory / "place")
        made = Source(directory / "source", place, cipher=cipher)
        await made.copy()
        for _ in range(2):
            made.write(200)
            await made.send()
            await made.copy()
        made.write(99)
        await made.send()
        return made

    directory = tmp_path_factory.mktemp("backups")
    (directory / "place").mkdir()
    cipher = CIPHER if request.param == "encrypted" else None
    made = asyncio.run(write())
    yield made
    made.close()


@pytest.fixture
async def source(written: Source, tmp_path: Path) -> AsyncIterator[Source]:
    """The same backups in a place of the test's own."""
    shared = written.place
    assert isinstance(shared, Folder)
    shutil.copytree(shared.path, tmp_path / "place")
    written.place = await Folder.open(tmp_path / "place")
    yield written
    written.place = shared


def leftovers(directory: Path) -> list[Path]:
    """Files that a failed fetch left behind."""
    return list(directory.glob("new*"))


async def found(source: Source) -> Timeline:
    timeline = await catalog.timeline(source.place, source.cluster_id, source.timeline)
    return await catalog.with_changes(source.place, timeline, 0)


async def rebuilt(
    source: Source, path: Path, copy: int = 0, **until: int
) -> tuple[Store, ReplayResult]:
    timeline = await found(source)
    await fetch_full_backup(
        source.place, timeline, timeline.full_backups[copy], source.cipher, path, lambda *_: None
    )
    store = Store(Backend.open(path))
    told: list[tuple[int, int]] = []
    replayed = await replay_changes(
        source.place,
        timeline,
        source.cipher,
        store,
        **until,
        on_progress=lambda done, of: told.append((done, of)),
    )
    assert told == sorted(told)
    return store, replayed


async def test_copy_with_all_changes_equals_the_store(source: Source, tmp_path: Path) -> None:
    with source.store.read() as view:
        expected = hash_all(view)
    for copy in range(3):
        store, replayed = await rebuilt(source, tmp_path / f"{copy}.db", copy)
        assert (replayed.at.index, replayed.problem) == (500, "")
        assert replayed.time_ms == source.moments[-1].time_ms
        with store.read() as view:
            assert hash_all(view) == expected
        store.close()


async def test_replay_stops_at_any_entry(source: Source, tmp_path: Path) -> None:
    for number, index in enumerate([1, 2, 50, 51, 52, 137, 200, 201, 202, 499]):
        store, replayed = await rebuilt(source, tmp_path / f"{number}.db", index=index)
        assert (store.applied_index, replayed.at.index, replayed.problem) == (index, index, "")
        assert content(store) == source.contents[index]
        store.close()


async def test_replay_stops_at_a_revision(source: Source, tmp_path: Path) -> None:
    for number, revision in enumerate([1, 2, 77, source.store.revision]):
        store, replayed = await rebuilt(source, tmp_path / f"{number}.db", revision=revision)
        assert (store.revision, replayed.problem) == (revision, "")
        last = next(index for index, each in source.revisions.items() if each == revision)
        assert content(store) == source.contents[last]
        store.close()


async def test_fetch_frees_its_decompressor(source: Source, tmp_path: Path) -> None:
    writers: list[weakref.ref[object]] = []

    class Sink(rebuild._WriteSink):
        def write(self, data: bytes) -> int:
            writers.append(weakref.ref(self))  # the decompressor holds one of the sinks
            return super().write(data)

    timeline = await found(source)
    with mock.patch.object(rebuild, "_WriteSink", Sink):
        await fetch_full_backup(
            source.place, timeline, timeline.full_backups[0], source.cipher, tmp_path / "new.db"
        )
    gc.collect()
    assert writers
    assert not any(writer() for writer in writers)


async def test_files_are_downloaded_ahead_and_decoded_one_at_a_time(source: Source) -> None:
    timeline = await found(source)
    names = timeline.changes
    assert len(names) > rebuild.FILES_AT_ONCE
    files = {timeline.folder + name.file for name in names}
    stored = {file: await source.place.get(file) for file in files}
    counts: list[tuple[int, int]] = []
    with (
        mock.patch.object(source.place, "get", side_effect=stored.get) as get,
        mock.patch.object(rebuild, "decode_changes", wraps=rebuild.decode_changes) as decode,
    ):
        async for _ in rebuild.fetched_changes(source.place, timeline, names, source.cipher):
            counts.append((get.call_count, decode.call_count))
    assert counts[0] == (rebuild.FILES_AT_ONCE, 1)
    assert [decoded for _, decoded in counts] == list(range(1, len(names) + 1))


async def test_damaged_copy_is_refused_and_leaves_no_file(source: Source, tmp_path: Path) -> None:
    timeline = await found(source)
    copy = timeline.full_backups[1]
    file = tmp_path / "place" / timeline.folder / copy.name.file(encrypted=copy.encrypted)
    data = file.read_bytes()
    for damaged in (data[:-20], data[:300], data[:200] + b"\0" * 50 + data[250:], b""):
        file.write_bytes(damaged)
        with pytest.raises((DamagedBackup, KeyFileError)):
            await fetch_full_backup(
                source.place, timeline, copy, source.cipher, tmp_path / "new", lambda *_: None
            )
        assert not leftovers(tmp_path)
    file.unlink()
    with pytest.raises(DestinationError):
        await fetch_full_backup(
            source.place, timeline, copy, source.cipher, tmp_path / "new", lambda *_: None
        )
    assert not leftovers(tmp_path)


async def test_replay_ends_at_a_damaged_or_missing_file(source: Source, tmp_path: Path) -> None:
    timeline = await found(source)
    damaged, missing = timeline.changes[2], timeline.changes[5]
    (tmp_path / "place" / timeline.folder / damaged.file).write_bytes(b"no")
    store, replayed = await rebuilt(source, tmp_path / "1.db")
    assert replayed.at.index == damaged.first - 1
    assert damaged.file in replayed.problem
    assert replayed.time_ms == source.moment_before(replayed.time_ms).time_ms > 0
    assert content(store) == source.contents[damaged.first - 1]
    store.close()
    (tmp_path / "place" / timeline.folder / missing.file).unlink()
    store, replayed = await rebuilt(source, tmp_path / "2.db", 1)
    assert replayed.at.index == missing.first - 1
    assert replayed.problem == wording("backup_file.entry_missing", index=missing.first)
    store.close()


async def test_replay_uses_another_file_with_the_entries_of_a_damaged_one(
    source: Source, tmp_path: Path
) -> None:
    timeline = await found(source)
    damaged = timeline.changes[2]
    source.sent = EntryName(damaged.first - 1, 2)  # so that the damaged file is tried first
    await source.send(70)  # another member took over, and sent some of it again
    (tmp_path / "place" / timeline.folder / damaged.file).write_bytes(b"no")
    store, replayed = await rebuilt(source, tmp_path / "1.db")
    assert (replayed.at.index, replayed.problem) == (500, "")
    assert content(store) == source.contents[500]
    store.close()


async def test_replay_refuses_entries_of_another_history(source: Source, tmp_path: Path) -> None:
    timeline = await found(source)
    other = Source(tmp_path / "other", source.place, cipher=source.cipher, seed=2)
    other.timeline = source.timeline
    other.write(100)
    mixed = timeline.changes[1]
    (tmp_path / "place" / timeline.folder / mixed.file).unlink()
    await other.send()
    for double in (await found(source)).changes:  # of the first file, ours stays
        if double.first == timeline.changes[0].first and double != timeline.changes[0]:
            (tmp_path / "place" / timeline.folder / double.file).unlink()
    store, replayed = await rebuilt(source, tmp_path / "1.db")
    assert replayed.at.index == mixed.first - 1
    assert says(replayed.problem, wording("backup_file.other_history"))
    store.close()
    other.close()


async def test_encrypted_copy_needs_its_key(source: Source, tmp_path: Path) -> None:
    if source.cipher is None:
        return
    timeline = await found(source)
    others: list[tuple[Cipher | None, str]] = [
        (None, "--key-file"),
        (cipher_for(SECRET + "!", CLUSTER), wording("backup_file.wrong_key")),
    ]
    for cipher, reason in others:
        with pytest.raises(KeyFileError, match=pattern(reason)):
            await fetch_full_backup(
                source.place,
                timeline,
                timeline.full_backups[0],
                cipher,
                tmp_path / "new",
                lambda *_: None,
            )
        assert not leftovers(tmp_path)


async def test_newer_backup_format_is_refused_before_fetching(
    source: Source, tmp_path: Path
) -> None:
    check_format_version(FORMAT_VERSION)
    timeline = await found(source)
    copy = timeline.full_backups[0]
    file = tmp_path / "place" / timeline.folder / f"{copy.name.stem}.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), "cluster_version": 99}))
    with pytest.raises(NewerFormat, match="99"):
        await fetch_full_backup(
            source.place, timeline, copy, source.cipher, tmp_path / "new", lambda *_: None
        )


async def test_replay_asks_again_for_a_file_that_the_network_withholds(
    source, tmp_path, monkeypatch
):
    monkeypatch.setattr(rebuild, "OUTAGE_RETRY_SECONDS", 0.01)
    timeline = await found(source)
    get, refusals = source.place.get, [DestinationError("503"), DestinationError("503")]

    async def withheld(name):
        if name.endswith(timeline.changes[-1].file) and refusals:
            raise refusals.pop()
        return await get(name)

    monkeypatch.setattr(source.place, "get", withheld)
    cipher = source.cipher
    await fetch_full_backup(
        source.place,
        timeline,
        timeline.full_backups[-1],
        cipher,
        tmp_path / "new.db",
        lambda *_: None,
    )
    store = Store(Backend.open(tmp_path / "new.db"))
    try:
        result = await replay_changes(
            source.place, timeline, cipher, store, on_progress=lambda *_: None
        )
    finally:
        store.close()
    assert (result.at.index, result.problem, refusals) == (500, "", [])


@pytest.mark.parametrize("entry", [1, 2, 3, 4])
async def test_replay_continues_a_full_backup_at_any_entry_of_a_file(tmp_path: Path, entry: int):
    (tmp_path / "place").mkdir()
    source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
    source.write(entry)
    await source.copy()
    source.write(8 - entry)
    await source.send(entries_max=4)

    store, replayed = await rebuilt(source, tmp_path / "new.db")

    assert (replayed.at.index, replayed.problem) == (source.index, "")
    assert content(store) == content(source.store)
    store.close()
    source.close()
