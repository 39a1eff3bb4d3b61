"""Nothing that a release has written is mistaken for damage."""

import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.store.salvage.inputs import LogTail, SalvageSource
from kvshim.store.salvage.rebuild import salvage
from kvshim.store.salvage.report import Grade
from raft.storage.log_storage import LogStorage

pytestmark = [pytest.mark.long, pytest.mark.ci]

STORES = Path(__file__).parents[2] / "system" / "released" / "stores"
KINDS = ("one", "batched", "power-cut")


@pytest.mark.parametrize(
    "name", sorted(path.name for kind in KINDS for path in STORES.glob(f"*-{kind}.tar.gz"))
)
def test_undamaged_store_of_a_release_is_whole(tmp_path, name):
    with tarfile.open(STORES / name) as archive:
        for file in filter(tarfile.TarInfo.isfile, archive):
            (tmp_path / Path(file.name).name).write_bytes(archive.extractfile(file).read())
    with closing(LogStorage.open(tmp_path / "raft.db")) as log:
        tail = LogTail(log.path, log.last_index)
        source = SalvageSource(tmp_path / f"kv-{log.generation}.db", tail, log.cluster_id)
    report = salvage(source, tmp_path, at_least=Grade.WHOLE).report
    assert report.index == tail.last
    assert report.keys_kept > 0
