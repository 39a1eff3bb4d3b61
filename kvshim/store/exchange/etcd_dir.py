"""Opens etcd's database file, in a snapshot or a data directory.

A snapshot ends with its own SHA-256. In a data directory the store may lag behind the log, and both
behind other members. Nothing is modified. The file is locked, so that etcd cannot start meanwhile.
"""

import fcntl
import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.buckets import (
    CONF_STATE,
    CONSISTENT_INDEX,
    MEMBERS,
    META,
    TERM,
    UNCONFIRMED,
    InvalidEtcdFile,
    parse_number,
)
from kvshim.store.exchange.etcd_wal import EtcdWal
from kvshim.store.exchange.replicas import MemberReplica, ReplicaPosition
from raft.paths import exists

_DIGEST_BYTES: Final = 32
_SECTOR_BYTES: Final = 512
"""Pages are multiples of this. The remainder is the digest."""

_CHUNK_BYTES: Final = 1 << 20
_LISTED_MAX: Final = 20


@contextmanager
def open_etcd_file(path: Path, *, skip_hash_check: bool = False) -> Iterator[BboltFile]:
    """Open a snapshot, or with `skip_hash_check` any etcd database file.

    Raises `InvalidEtcdFile`, `BadBboltFile`.
    """
    try:
        with path.open("rb") as file:
            _lock(file.fileno(), path)
            if not skip_hash_check:
                _check_digest(file.fileno(), path)
            with BboltFile.open(path) as opened_file:
                yield opened_file
    except OSError as error:
        raise InvalidEtcdFile(f"cannot read {path}: {error.strerror or error}") from error


@contextmanager
def open_etcd_member(path: Path) -> Iterator[tuple[MemberReplica, BboltFile]]:
    """Open the store of a data directory. Raises `InvalidEtcdFile`, `BadBboltFile`."""
    store = store_of(path)
    with os_errors_as(InvalidEtcdFile, f"cannot read {store}"):
        if not exists(store):
            raise InvalidEtcdFile(
                f"{path} is not a data directory of etcd or Dqlite: {store} does not exist, and"
                " there are no Dqlite segments"
            )
    with open_etcd_file(store, skip_hash_check=True) as file:
        yield _replica(path, file, store.parent.with_name("wal")), file


def store_of(path: Path) -> Path:
    """The database file of a data directory, or of its folder `member`."""
    return (path if os.path.lexists(path / "snap") else path / "member") / "snap" / "db"


def records_every_entry(file: BboltFile) -> bool:
    """False before etcd 3.5, which saves no term, and its index only with a change of a key."""
    return TERM in dict(file.bucket(META))


def unconfirmed_revision(file: BboltFile) -> int:
    """The revision at which kvshim has marked this file, or the snapshot behind it; otherwise 0."""
    return parse_number(dict(file.bucket(META)).get(UNCONFIRMED))


def has_digest(path: Path) -> bool:
    """True for a snapshot, false for the store of a data directory."""
    return path.stat().st_size % _SECTOR_BYTES == _DIGEST_BYTES


def try_lock(fd: int) -> bool:
    """Keep etcd from opening a database file. False if it has the file open."""
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _lock(fd: int, path: Path) -> None:
    if not try_lock(fd):
        raise InvalidEtcdFile(
            f"{path} is in use: stop etcd first, pass a snapshot of it instead, or copy its data"
            " with `kvshim import --from-endpoint`"
        )


def _check_digest(fd: int, path: Path) -> None:
    length = os.fstat(fd).st_size
    left_over = length % _SECTOR_BYTES
    if length == 0 or left_over not in (0, _DIGEST_BYTES):
        raise InvalidEtcdFile(
            f"{path} is not a snapshot, or is incomplete: {length} bytes is not a valid size. Copy "
            "it again in binary mode"
        )
    if left_over == 0:
        raise InvalidEtcdFile(
            f"{path} does not end with a SHA-256 checksum, as a snapshot does: pass the etcd data "
            "directory that it came from, or pass --skip-hash-check"
        )
    digest = hashlib.sha256()
    left = length - _DIGEST_BYTES
    while left > 0:
        data = os.read(fd, min(left, _CHUNK_BYTES))
        if not data:
            break
        digest.update(data)
        left -= len(data)
    if os.read(fd, _DIGEST_BYTES) != digest.digest():
        raise InvalidEtcdFile(f"{path} is damaged: its SHA-256 checksum does not match")


def read_wal(file: BboltFile, log: Path) -> EtcdWal:
    """The log in a folder, compared with its store. Raises `InvalidEtcdFile`."""
    if not any(log.glob("*.wal")):
        raise InvalidEtcdFile(
            f"no WAL files found in {log}, so the store may lack the latest writes: if etcd or "
            "etcdutl ran with --wal-dir, copy that directory's files there. Otherwise run `etcdctl "
            "snapshot save` while etcd is running, and import the snapshot. If `etcdutl snapshot "
            "restore` has failed here, restore again"
        )
    meta = dict(file.bucket(META))
    term, index = parse_number(meta.get(TERM)), parse_number(meta.get(CONSISTENT_INDEX))
    wal = EtcdWal(ReplicaPosition(term, index))
    with os_errors_as(InvalidEtcdFile, f"cannot read {log}"):
        wal.read(log)
    return wal


def _replica(path: Path, file: BboltFile, log: Path) -> MemberReplica:
    wal = read_wal(file, log)
    return MemberReplica(
        path,
        str(wal.owner.cluster or ""),
        wal.owner.member or None,
        voters_of(file),
        saved=wal.stored if wal.unapplied or wal.damaged else wal.end,
        log_end=None if wal.damaged else wal.end,
        loss=_loss(path, wal) if wal.unapplied else "",
        is_restored=wal.is_restored,
    )


def voters_of(file: BboltFile) -> frozenset[int]:
    """The members without the learners; empty if unknown.

    Neither record suffices: before 3.5.20 a promoted member stays marked as a learner, and after
    `etcdutl snapshot restore` Raft's configuration is still that of the old cluster.
    """
    try:
        members = frozenset(int(member, 16) for member, _ in file.bucket(MEMBERS))
        state = json.loads(dict(file.bucket(META)).get(CONF_STATE, b"{}"))
        voters = frozenset(state.get("voters", ()))
        return voters if voters.union(state.get("learners", ())) == members else members
    except ValueError, AttributeError, TypeError:
        return frozenset()


def _loss(path: Path, wal: EtcdWal) -> str:
    listed = [f"{index}: {what}" for index, what in wal.unapplied[:_LISTED_MAX]]
    if more := len(wal.unapplied) - len(listed):
        listed.append(f"and {more} more")
    return (
        f"the WAL of {path} ends at entry {wal.end.entry}, but its store at entry"
        f" {wal.stored.entry} (not in the store: {', '.join(listed)})"
    )
