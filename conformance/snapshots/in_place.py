"""etcd's restore recipe, and what a node makes of it."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from conformance.snapshots.files import etcdutl
from tests.support.datastore import Datastore


def restore_into(data_dir: Path, snapshot: Path, *flags: str) -> None:
    """etcdutl needs a new directory, so its folder is moved into one that may have files."""
    new = data_dir.with_name("restored")
    etcdutl("snapshot", "restore", str(snapshot), f"--data-dir={new}", *flags)
    data_dir.mkdir(exist_ok=True)
    (new / "member").rename(data_dir / "member")
    new.rmdir()


def listing(nodes) -> str:
    """The flag --initial-cluster for these nodes."""
    return "--initial-cluster=" + ",".join(f"{each.name}={each.peer_url}" for each in nodes)


def refused(command: Sequence[str]) -> str:
    """What a start prints, which must refuse."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1, done.stderr
    return done.stderr


def keys_of(node: Datastore) -> list[str]:
    return node.etcdctl("get", "", "--prefix", "--keys-only").stdout.split()


def served(node: Datastore, then_put: str = "") -> list[str]:
    """The keys with which a node starts. It is stopped again."""
    with node:
        keys = keys_of(node)
        if then_put:
            node.etcdctl("put", then_put, "1")
    return keys
