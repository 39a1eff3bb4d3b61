"""Opens, fills and damages a front end's cache."""

from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.node.front_ends.cache_check import check_cache
from kvshim.node.front_ends.cache_store import Cache
from kvshim.store.backend.backend import BackendOptions
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import Began, change_member
from tests.support.backup_senders import KeptLog

OPTIONS = BackendOptions()
CLUSTER = 7


def opened(path: Path, cluster_id: int = CLUSTER, *, begun: bool = True) -> tuple[Cache, DataDir]:
    data_dir = DataDir.open(path)
    try:
        check_cache(data_dir, OPTIONS, cluster_id, begun=begun, must_exist=False)
        return Cache.open(data_dir, OPTIONS, cluster_id, KeptLog(), begun=begun), data_dir
    except StartupError:
        data_dir.close()
        raise


def close(cache: Cache, data_dir: DataDir) -> None:
    cache.store.close()
    cache.record_stop()
    data_dir.close()


def fill(path: Path, *, begun: bool = False) -> None:
    """Make a cache that has applied 9 entries."""
    cache, data_dir = opened(path, begun=begun)
    assert cache.store.applied_index == (0 if begun else 1)
    with cache.store.write() as batch:
        batch.set_applied(9, 3)
    close(cache, data_dir)


def lose_wal(path: Path) -> None:
    change_member(path, lambda note: type(note)(7, generation=1, began=Began.CACHE, running=True))
    wal_of(path / "kv-1.db").unlink()


def doubt(path: Path) -> None:
    cache, data_dir = opened(path)
    cache.invalidate()
    close(cache, data_dir)


def damage(path: Path) -> None:
    (path / "kv-1.db").write_bytes(b"no database" * 1000)
