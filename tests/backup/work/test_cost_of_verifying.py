"""A verified full backup syncs no local file, hashes no row twice, and still finds damage."""

import hashlib
import time
from collections.abc import Iterator
from compression import zstd
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import apsw
import pytest

from kvshim.backup.layout.names import MANIFEST, VERIFIED
from kvshim.backup.restore.rebuild import DamagedBackup
from kvshim.backup.work import full_backup_upload
from kvshim.backup.work.copier import SPARE_BYTES
from kvshim.backup.work.full_backup_upload import BackupMismatch, FullBackupUpload
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import replay
from kvshim.store.mvcc import scrub
from kvshim.store.mvcc.hashing import HashRun
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView
from tests.backup.work.support import ignore, job_for, source
from tests.store.exchange.support import change
from tests.support.backups import Source
from tests.support.messages import pattern, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

__all__ = ["source"]


@contextmanager
def counted_syncs() -> Iterator[list[object]]:
    """SQLite's syncs, on connections that are opened and closed within the block."""
    syncs: list[object] = []
    emptied: set[str] = set()

    class File(apsw.VFSFile):
        def xSync(self, flags: int) -> None:
            syncs.append(flags)

        def xTruncate(self, size: int) -> None:
            if not size:
                emptied.add(self.name)
            super().xTruncate(size)

        def xWrite(self, data: bytes, offset: int) -> None:
            if self.name in emptied:  # ext4 will flush it
                syncs.append(self.name)
            super().xWrite(data, offset)

    class Disk(apsw.VFS):
        def xOpen(self, name: object, flags: list[int]) -> File:
            path = name.filename() if isinstance(name, apsw.URIFilename) else name
            if not Path(path).exists():
                emptied.discard(path)
            file = File("unix", name, flags)
            file.name = path
            return file

    disk = Disk("counting", "unix", makedefault=True)
    try:
        yield syncs
    finally:
        apsw.set_default_vfs("unix")
        disk.unregister()


async def test_verified_backup_syncs_nothing_and_hashes_two_stores(
    source: Source, tmp_path: Path
) -> None:
    upload = FullBackupUpload(job_for(source, tmp_path / "copy.db"), source.place, time.monotonic)
    with (
        counted_syncs() as synced,
        mock.patch.object(
            ReadView, "hashed_versions", autospec=True, side_effect=ReadView.hashed_versions
        ) as hashes,
    ):
        await upload.run(ignore)
    assert any((tmp_path / "place").rglob(f"*{VERIFIED}"))
    assert (len(synced), hashes.call_count) == (0, 2)  # the copy, and the replayed previous one


async def test_each_local_file_is_read_once_and_the_checks_make_the_hashes(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrub, "is_large", lambda _: True)
    upload = FullBackupUpload(job_for(source, tmp_path / "copy.db"), source.place, time.monotonic)
    with mock.patch.object(
        HashRun, "join_windows", autospec=True, side_effect=HashRun.join_windows
    ) as joined:
        with mock.patch.object(Path, "open", autospec=True, side_effect=Path.open) as opened:
            sent, _ = await upload.send()
        await upload.verify(sent)
    names = [call.args[0].name for call in opened.call_args_list]
    # The copy is also opened for its header, and the packed file for its size and its upload.
    assert (names.count("copy.db"), names.count("copy.db.packed"), joined.call_count) == (2, 3, 2)


async def test_replayed_copy_does_not_grow_with_the_changes(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replay, "GROWTH_BYTES_MIN", 0)
    for _ in range(8):
        source.apply([Command(put=rpc_pb2.PutRequest(key=b"k", value=bytes(100_000)))] * 3)
        source.apply(
            [Command(compaction=rpc_pb2.CompactionRequest(revision=source.store.revision))]
        )
        await source.send()
    upload = FullBackupUpload(job_for(source, tmp_path / "copy.db"), source.place, time.monotonic)
    sizes: list[int] = []
    monkeypatch.setattr(
        full_backup_upload,
        "find_damage",
        lambda store, **_: sizes.append(store.backend.sizes().db_bytes),
    )
    await upload.run(ignore)
    assert sizes[-1] < 600_000


@pytest.mark.parametrize(
    ("free_bytes", "changes", "is_compacted"),
    [(1 << 40, 5, False), (1 << 40, 15, True), (SPARE_BYTES + 400_000, 5, True)],
)
async def test_large_replayed_copy_may_double_if_the_disk_has_space(
    source: Source, tmp_path: Path, *, free_bytes: int, changes: int, is_compacted: bool
) -> None:
    async def back_up() -> None:
        job = job_for(source, tmp_path / "copy.db")
        await FullBackupUpload(job, source.place, time.monotonic).run(ignore)

    source.apply([Command(put=rpc_pb2.PutRequest(key=b"large", value=bytes(1_000_000)))])
    await source.send()
    await back_up()
    for _ in range(changes):
        source.apply([Command(put=rpc_pb2.PutRequest(key=b"k", value=bytes(100_000)))])
        compaction = rpc_pb2.CompactionRequest(revision=source.store.revision)
        source.apply([Command(compaction=compaction)])
        await source.send()
    sizes: list[int] = []

    def check(store: Store, **options: Any) -> str:
        sizes.append(store.backend.bytes_in_use)
        return find_damage(store, **options)

    with (
        mock.patch.object(replay, "GROWTH_BYTES_MIN", 0),
        mock.patch.multiple(
            full_backup_upload,
            CACHED_BYTES_MAX=0,
            disk_usage=lambda _: mock.Mock(free=free_bytes),
            find_damage=check,
        ),
    ):
        await back_up()
    assert (sizes[-1] < 1_000_000 + changes * 100_000) == is_compacted


async def test_verification_writes_one_store_and_no_wal_in_few_commits(
    source: Source, tmp_path: Path
) -> None:
    source.apply([Command(put=rpc_pb2.PutRequest(key=b"k", value=b"v"))] * 200)
    files = await source.send(entries_max=2)
    (previous,) = (tmp_path / "place").rglob(f"*{MANIFEST}")
    previous.with_suffix(VERIFIED).write_text("{}")  # otherwise its one store is checked twice
    upload = FullBackupUpload(job_for(source, tmp_path / "copy.db"), source.place, time.monotonic)
    sent, _ = await upload.send()
    stores: list[tuple[int, int]] = []

    def note(store: Store, **_: object) -> None:
        commits = int.from_bytes(store.backend.path.read_bytes()[24:28])  # SQLite's change counter
        stores.append((store.backend.sizes().wal_bytes, commits))

    with mock.patch.object(full_backup_upload, "find_damage", note):
        await upload.verify(sent)
    ((wal_bytes, commits),) = stores
    assert wal_bytes == 0
    assert commits < len(files) / 2


async def test_backup_that_changed_in_the_destination_is_not_verified(
    source: Source, tmp_path: Path
) -> None:
    job = job_for(source, tmp_path / "copy.db")
    upload = FullBackupUpload(job, source.place, time.monotonic)
    sent, _ = await upload.send()
    name = source.folder + job.name.file(encrypted=False)
    await source.place.put(name, zstd.compress(bytes(sent.size)))
    with pytest.raises(DamagedBackup):
        await upload.verify(sent)
    assert not any((tmp_path / "place").rglob(f"*{VERIFIED}"))


async def test_backup_that_was_packed_wrongly_is_not_verified(
    source: Source, tmp_path: Path
) -> None:
    def pack(path: Path, packed: Path, _cipher: None) -> str:
        packed.write_bytes(zstd.compress(path.read_bytes()[::-1]))
        return hashlib.sha256(path.read_bytes()).hexdigest()

    upload = FullBackupUpload(job_for(source, tmp_path / "copy.db"), source.place, time.monotonic)
    with mock.patch.object(full_backup_upload, "_pack", pack), pytest.raises(DamagedBackup):
        await upload.run(ignore)


async def test_damage_that_no_hash_covers_is_found(source: Source, tmp_path: Path) -> None:
    job = job_for(source, tmp_path / "copy.db")
    with closing(apsw.Connection(job.path)) as db:
        db.execute("UPDATE kv SET version = version + 1")
    with pytest.raises(BackupMismatch, match="damaged"):
        await FullBackupUpload(job, source.place, time.monotonic).run(ignore)


async def test_backup_replaced_with_its_manifest_is_not_verified(
    source: Source, tmp_path: Path
) -> None:
    job = job_for(source, tmp_path / "copy.db")
    upload = FullBackupUpload(job, source.place, time.monotonic)
    sent, _ = await upload.send()
    for file in list((tmp_path / "place").rglob(f"{Path(job.name.stem).name}*")):
        file.unlink()
    change(source.store, (b"other", b""))
    assert await source.copy() == job.name
    expected = wording("backup_verify.restored_content_differs")
    with pytest.raises(BackupMismatch, match=pattern(expected)):
        await upload.verify(sent)
