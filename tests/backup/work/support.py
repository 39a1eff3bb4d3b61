"""Destinations and jobs for the tests of uploading and pruning."""

import random
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.work.jobs import Job, UploadJob
from kvshim.backup.work.pruning import Pruner
from kvshim.backup.work.retention import Retention, expiry
from kvshim.store.mvcc.hashing import hash_kv
from tests.backup.generated_backups import Writer
from tests.backup.memory_destination import MemoryDestination
from tests.support.backups import CLUSTER, Source
from tests.support.seeds import run_seed

KEEP = Retention()


class LimitedPlace(MemoryDestination):
    """Fails after `deletes_left` files, and takes no file while `is_full`."""

    deletes_left = 1 << 60
    is_full = False
    protected = "no name has this"

    async def put(self, name, data):
        if self.is_full:
            raise DestinationError("full")
        await super().put(name, data)

    async def delete(self, names):
        for name in random.Random(f"{run_seed()} {names}").sample(names, len(names)):
            if self.protected in name:
                raise DeleteRefused("403")
            self.deletes_left -= 1
            if self.deletes_left < 0:
                raise DestinationError("cut")
            self.is_full = False
            await super().delete([name])


async def own(cluster: Writer):
    return next(
        each
        for each in await read_histories(cluster.place)
        if each.cluster_id == cluster.cluster_id
        and each.id
        and (each.id.founding, each.id.fork) == (cluster.founding, cluster.fork)
    )


async def prune(cluster: Writer, keep=KEEP, **options):
    history, pruner = await own(cluster), Pruner(cluster.place, **options)
    if expired := expiry(history, int(cluster.uptime * 1000) + 1, keep):
        await pruner.expire(expired)
    await pruner.thin_idle_markers(history)
    return pruner.done


@pytest.fixture
async def source(tmp_path: Path):
    """A full backup at entry 21, and the changes up to entry 41."""
    (tmp_path / "place").mkdir()
    source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
    source.write(20)
    await source.begin_timeline()
    source.write(20)
    await source.send()
    yield source
    source.close()


def job_for(source: Source, path: Path) -> UploadJob:
    index, term, _ = source.store.copy(path, lambda _: None)
    with source.store.read() as view:
        hashes = [(hash_kv(view, 0).hash, view.compact_revision)]
    return UploadJob(
        job=Job("", "", (), CLUSTER, 0, None, 0, None),
        cluster_version=source.cluster_version,
        timeline=(source.timeline.number, source.timeline.begun_ms),
        entry=(index, term, source.sent.crc),
        time_ms=source.time_ms,
        path=str(path),
        hashes=hashes,
    )


def ignore(*_: object) -> None:
    pass
