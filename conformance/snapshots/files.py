"""Snapshots saved, inspected and restored by etcd's own programs."""

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.datastore import BUILD_DIR, Datastore, Kind
from tests.support.grpc_client import EtcdClient

ETCDUTL = BUILD_DIR / "etcdutl"
SECONDS_MAX = 120.0


def save(store: Datastore, path: Path, *flags: str) -> Path:
    """Run `etcdctl snapshot save`."""
    store.etcdctl(*flags, "snapshot", "save", str(path))
    return path


def status(path: Path) -> dict[str, Any]:
    """Run `etcdutl snapshot status`, which checks every page and its order."""
    found: dict[str, Any] = json.loads(etcdutl("snapshot", "status", str(path), "-w", "json"))
    return found


def restored(path: Path, directory: Path, flags: Sequence[str] = ()) -> Datastore:
    """Run `etcdutl snapshot restore`; returns an etcd on the result, not yet started."""
    store = Datastore(Kind.ETCD, directory)
    etcdutl(
        "snapshot",
        "restore",
        str(path),
        f"--data-dir={store.data_dir}",
        "--name=story",
        f"--initial-cluster=story={store.peer_url}",
        f"--initial-advertise-peer-urls={store.peer_url}",
        *flags,
    )
    return store


@contextmanager
def client(store: Datastore) -> Iterator[EtcdClient]:
    """The content of a running server."""
    etcd = EtcdClient(store.target)
    try:
        yield etcd
    finally:
        etcd.close()


def etcdutl(*arguments: str) -> str:
    done = subprocess.run(
        [str(ETCDUTL), *arguments],
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
