"""A store, and the file that it is exported to."""

import subprocess
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from kvshim.base.types import KeyRange, LeaseID, Revision
from kvshim.pb.etcd.kv_pb2 import KeyValue
from kvshim.recovery.offline.offline_export import write_snapshot
from kvshim.store.backend.backend import Backend
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.buckets import parse_revision_key
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.store import Store
from tests.support.messages import without_progress
from tests.support.program import KVSHIM
from tests.system.crash.support import WITHOUT_ROOT

Version = tuple[int, int, bytes, bytes | None]
"""(revision, sub, key, value), None for a deletion."""


def open_store(path: Path) -> Store:
    return Store(Backend.open(path))


def change(store: Store, *changes: tuple[bytes, bytes | None]) -> Revision:
    """Run one command of puts, and of deletions where the value is None. Returns its revision."""
    with store.write() as batch:
        txn = batch.begin()
        for key, value in changes:
            if value is None:
                txn.delete_range(KeyRange.of(key, b""))
            else:
                txn.put(key, value, LeaseID(0))
        txn.finish()
        return batch.revision


def compact(store: Store, revision: int) -> None:
    """Compact logically only."""
    with store.write() as batch:
        batch.compact(revision)


def save_snapshot(path: Path, *keys: bytes, may_lack_writes: bool = False) -> Path:
    """Write a snapshot with these keys, as etcdctl saves it."""
    with closing(open_store(path.with_suffix(".store"))) as store:
        for key in keys:
            change(store, (key, b"1"))
        write_snapshot(store, path, lambda *_: None, may_lack_writes=may_lack_writes)
    return path


def export(store: Store, path: Path) -> None:
    with path.open("w+b") as file:
        exporting = Export(store, file)
        try:
            while exporting.step():
                pass
        finally:
            exporting.close()


def run_without_root(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run `kvshim` so that file permissions apply."""
    done = subprocess.run(
        [*WITHOUT_ROOT, KVSHIM, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    done.stderr = without_progress(done.stderr)
    return done


def versions(path: Path) -> list[Version]:
    with BboltFile.open(path) as file:
        return list(_versions(file.bucket(b"key")))


def _versions(pairs: Iterable[tuple[bytes, bytes]]) -> Iterable[Version]:
    for place, value in pairs:
        revision, sub, deleted = parse_revision_key(place)
        pair = KeyValue.FromString(value)
        yield revision, sub, pair.key, None if deleted else pair.value
