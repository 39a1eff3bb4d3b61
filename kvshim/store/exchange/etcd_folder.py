"""etcd's folder `member` in a data directory: what it holds, and setting it aside. Blocks."""

import hashlib
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.pb.etcd.kv_pb2 import KeyValue
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.own_files import ETCD_FOLDER
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange import buckets
from kvshim.store.exchange.buckets import InvalidEtcdFile
from kvshim.store.exchange.etcd_dir import open_etcd_file, read_wal, store_of, try_lock, voters_of
from kvshim.store.exchange.etcd_wal import EtcdWal
from raft.mounts import read_mounts


@dataclass(frozen=True, slots=True)
class EtcdFolder:
    """A readable folder with data."""

    path: Path
    is_restored: bool
    """`etcdutl snapshot restore` has made it, and etcd has added no log entry."""
    member_id: int
    members: Sequence[Member]
    former_voters: int
    """Of the cluster whose snapshot was restored; 0 if unknown."""
    keys: int
    revision: int
    digest: str
    """Equal for all restores of one snapshot."""
    size: int
    changed_at: float
    """The store's mtime. A ctime would follow every chown, and every relabelling of a volume."""


@contextmanager
def holding_folder(data_dir: Path) -> Iterator[None]:
    """Keep etcd off the folder, if any. Raises `StartupError` unless it can be set aside."""
    folder = data_dir / ETCD_FOLDER
    if os.path.islink(folder) or _is_mount_point(folder):
        raise StartupError(
            f"{folder} is a link or a mount point, so kvshim's files would not be on the volume"
            f" with etcd's data: move that data into a folder named {ETCD_FOLDER} on the volume,"
            " and use the folder above it as the data directory"
        )
    with ExitStack() as stack:
        with suppress(OSError):  # an unreadable folder can still be set aside
            if not try_lock(stack.enter_context(store_of(folder).open("rb")).fileno()):
                raise StartupError(
                    f"{folder} is in use: stop etcd, or wait until etcdutl has finished"
                )
        yield


def read_folder(data_dir: Path) -> EtcdFolder:
    """Reads every key. Raises `InvalidEtcdFile`, also for a folder without data; `BadBboltFile`."""
    path = data_dir / ETCD_FOLDER
    store = path / "snap" / "db"
    with open_etcd_file(store, skip_hash_check=True) as file:
        wal = read_wal(file, path / "wal")
        try:
            keys, revision, digest = _scan(file)
            members = _members(file, wal)
            state = json.loads(dict(file.bucket(buckets.META)).get(buckets.CONF_STATE, b"{}"))
            former_voters = len(state.get("voters", ()))
        except (DecodeError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise InvalidEtcdFile(f"{store} is damaged: {error}") from error
    if digest == hashlib.sha256().hexdigest():
        raise InvalidEtcdFile("it has no keys, leases or users")
    with os_errors_as(InvalidEtcdFile, f"cannot read {store}"):
        found = store.stat()
    return EtcdFolder(
        path=path,
        is_restored=wal.is_restored,
        member_id=wal.owner.member,
        members=members,
        former_voters=former_voters,
        keys=keys,
        revision=revision,
        digest=digest,
        size=found.st_size,
        changed_at=found.st_mtime,
    )


def _scan(file: BboltFile) -> tuple[int, int, str]:
    """The number of keys, the last revision, and a digest of all data."""
    present, revision, digest = set[int](), 1, hashlib.sha256()
    for revision_key, value in file.bucket(buckets.KEY):
        revision, _, is_deleted = buckets.parse_revision_key(revision_key)
        if key := KeyValue.FromString(value).key:  # --bump-revision adds a row without one
            digest.update(value)
            (present.discard if is_deleted else present.add)(hash(key))
    for bucket in (buckets.LEASE, buckets.AUTH_USERS, buckets.AUTH_ROLES):
        for _, value in file.bucket(bucket):
            digest.update(value)
    return len(present), revision, digest.hexdigest()


def _members(file: BboltFile, wal: EtcdWal) -> list[Member]:
    """A restore by etcd 3.4 lists them only in the log."""
    stored = [] if wal.is_restored else [value for _, value in file.bucket(buckets.MEMBERS)]
    voters = voters_of(file) if stored else frozenset()
    return [
        Member(
            id=each["id"],
            name=each.get("name", ""),
            peer_urls=each["peerURLs"],
            learner=bool(voters) and each["id"] not in voters,
        )
        for each in map(json.loads, stored or wal.founders)
    ]


def _is_mount_point(path: Path) -> bool:
    """`ismount` misses a bind mount within one file system."""
    with suppress(OSError):
        return Path(os.path.realpath(path)) in {mount.point for mount in read_mounts()}
    return os.path.ismount(path)
