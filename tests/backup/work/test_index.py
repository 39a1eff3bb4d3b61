"""An index is made for each verified hour, never at a backup's cost, and expires with it."""

import asyncio
import random
from contextlib import suppress

import pytest

from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout import index_format
from kvshim.backup.layout.index_format import IndexName, IndexWriter
from kvshim.backup.layout.names import EntryName
from kvshim.backup.restore.change_recorder import ChangeRecorder
from kvshim.backup.work import index_upload
from kvshim.backup.work.pruning import Pruner
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from tests.backup.generated_backups import DAY, HOUR, Writer
from tests.backup.work.support import LimitedPlace, own, prune
from tests.inspection.watched_cluster import backed_up_cluster

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    async with backed_up_cluster(tmp_path, monkeypatch) as cluster:
        await cluster.write(2)
        yield cluster


def indexes_in(tmp_path):
    return sorted(tmp_path.glob("place/*/*/index/*"))


async def require_verified_without_index(cluster, tmp_path):
    done = await cluster.back_up()
    assert (done.verified, done.reason, indexes_in(tmp_path)) == (True, "", [])
    assert list(tmp_path.glob(f"place/*/*/{done.stem}.proved"))


async def test_index_is_named_by_its_two_full_backups(cluster, tmp_path):
    await cluster.back_up()
    (path,) = indexes_in(tmp_path)
    name, source = IndexName.parse(f"index/{path.name}"), cluster.source
    assert (name.first, name.last.index) == (1, source.index)
    assert (name.first_revision, name.last_revision) == (1, source.store.revision)
    assert (path.stat().st_mode & 0o777, path.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.parametrize("step", ["tick", "add", "finish"])
async def test_failure_of_the_recorder_costs_only_the_index(cluster, tmp_path, monkeypatch, step):
    def fail(*_):
        raise MemoryError

    monkeypatch.setattr(IndexWriter, step, fail)
    await require_verified_without_index(cluster, tmp_path)


@pytest.mark.parametrize("failure", ["refused", "hangs"])
async def test_failure_of_the_upload_costs_only_the_index(cluster, tmp_path, monkeypatch, failure):
    async def put(self, name, data, real=Folder.put_file):
        if "/index/" not in name:
            return await real(self, name, data)
        if failure == "hangs":
            await asyncio.Event().wait()
        raise DestinationError("full")

    monkeypatch.setattr(Folder, "put_file", put)
    monkeypatch.setattr(index_upload, "UPLOAD_SECONDS_MAX", 0.2)
    await require_verified_without_index(cluster, tmp_path)


async def test_process_that_dies_over_the_index_has_still_verified(cluster, tmp_path, monkeypatch):
    async def die(*_):
        raise DestinationError("the backup process exited with code -9")

    monkeypatch.setattr(index_upload.IndexUpload, "upload", die)
    await require_verified_without_index(cluster, tmp_path)
    assert cluster.member.sender.full_backups.unverified == ""


async def test_recording_ends_as_soon_as_the_index_is_too_large(cluster, tmp_path, monkeypatch):
    files, after_file = [], ChangeRecorder.after_file
    monkeypatch.setattr(ChangeRecorder, "after_file", lambda it: files.append(1) or after_file(it))
    monkeypatch.setattr(index_format, "BLOCK_BYTES", 100)
    monkeypatch.setattr(index_upload, "BYTES_MAX", 50)
    await require_verified_without_index(cluster, tmp_path)
    assert len(files) == 1


async def test_index_of_six_hours_may_be_six_times_as_large(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(index_upload, "BYTES_MAX", 2000)
    put = rpc_pb2.PutRequest(key=b"long", value=random.Random(1).randbytes(5000))
    cluster.source.apply([Command(id=1, put=put)])
    cluster.source.wait(6 * 3600)
    await cluster.back_up()
    assert len(indexes_in(tmp_path)) == 1


async def test_index_is_never_larger_than_its_changes(cluster, tmp_path):
    """One short entry deletes a long value, which the index would have to hold."""
    put = rpc_pb2.PutRequest(key=b"long", value=random.Random(1).randbytes(40_000))
    cluster.source.apply([Command(id=1, put=put)])
    await cluster.back_up()
    for path in indexes_in(tmp_path):
        path.unlink()
    cluster.source.apply([Command(id=2, delete_range=rpc_pb2.DeleteRangeRequest(key=b"long"))])
    await require_verified_without_index(cluster, tmp_path)


async def test_replay_that_fails_verification_gives_no_index(cluster, tmp_path):
    max(tmp_path.glob("place/*/*/changes/*")).write_bytes(b"damaged")
    assert not (await cluster.back_up()).verified
    assert indexes_in(tmp_path) == []


async def test_timeline_that_retention_does_not_own_gets_no_index(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(index_upload.TimelineOwner, "parse", lambda _: None)
    await require_verified_without_index(cluster, tmp_path)


# -- retention


def live(cluster, days):
    """Two full backups a day, each with its index."""
    for _ in range(2 * days):
        first = cluster.index
        cluster.changes(1, 12 * HOUR)
        cluster.copy()
        cluster.put(IndexName(first, EntryName(cluster.index, 2), first, cluster.index).file, b"i")
    return cluster


def last_entries(place, folder):
    names = (name.rpartition("/")[2] for name in place.data if f"/{folder}/" in name)
    return sorted(int(name.split("-")[1]) for name in names if name[0].isdigit())


async def test_indexes_expire_with_their_changes():
    place = LimitedPlace()
    cluster = live(Writer(place).begin(), 10)
    cluster.put("index/notes.txt")
    planned = await prune(cluster, dry_run=True)
    assert len(last_entries(place, "index")) == 20

    assert await prune(cluster) == planned

    assert last_entries(place, "index") == last_entries(place, "changes") == list(range(8, 22))
    assert cluster.folder + "index/notes.txt" in place.data


async def test_protected_indexes_keep_no_other_file():
    place = LimitedPlace()
    cluster = live(Writer(place).begin(), 10)
    place.protected = "/index/"
    with pytest.raises(DeleteRefused):
        await prune(cluster)
    assert last_entries(place, "changes") == list(range(8, 22))


async def test_timeline_that_an_older_version_has_emptied_loses_its_indexes():
    place = LimitedPlace()
    cluster = live(Writer(place).begin(), 1)
    old = cluster.folder
    await place.delete([name for name in place.data if "/copies/" in name or "/changes/" in name])
    live(cluster.wait(DAY).begin(), 9)
    await prune(cluster)
    assert [name for name in place.data if name.startswith(old)] == []


async def test_interrupted_removal_of_a_history_leaves_no_index():
    for deletes in range(19):
        place = LimitedPlace()
        cluster = live(Writer(place).begin(), 1)
        place.deletes_left = deletes
        with suppress(DestinationError):
            await Pruner(place).remove(await own(cluster))
        place.deletes_left = 1 << 60
        if place.data:
            await Pruner(place).remove(await own(cluster))
        assert place.data == {}
