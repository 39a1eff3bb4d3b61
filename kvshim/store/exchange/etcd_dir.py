"""Opens etcd's database file, in a snapshot or a data directory, and checks that it is complete.

A snapshot ends with its own SHA-256. In a data directory the store may lag behind the log, and then
lacks acknowledged writes: it is complete only after a clean shutdown. Nothing is modified. The file
is locked, so that etcd cannot start during the import.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from kvshim.pb.kvshim.etcd_wal_pb2 import WalEntry, WalRecord
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.buckets import CONSISTENT_INDEX, META, InvalidEtcdFile, parse_number

_DIGEST_BYTES: Final = 32
_SECTOR_BYTES: Final = 512
"""Pages are multiples of this. The remainder is the digest."""

_CHUNK_BYTES: Final = 1 << 20
_FRAME: Final = struct.Struct("<Q")
_ENTRY: Final = 2


@contextmanager
def open_etcd_file(path: Path, *, skip_hash_check: bool = False) -> Iterator[BboltFile]:
    """Open a snapshot or a data directory, or with `skip_hash_check` any etcd database file.

    Raises `InvalidEtcdFile`, `BadBboltFile`.
    """
    log: Path | None = None
    try:
        if path.is_dir():
            member = path if (path / "snap").is_dir() else path / "member"
            path, log = member / "snap" / "db", member / "wal"
            if not path.exists():
                raise InvalidEtcdFile(
                    f"{member.parent} is not an etcd data directory: {path} does not exist"
                )
        with path.open("rb") as file:
            _lock(file.fileno(), path)
            if log is None and not skip_hash_check:
                _check_digest(file.fileno(), path)
            with BboltFile.open(path) as opened_file:
                if log is not None:
                    _check_log(opened_file, log)
                yield opened_file
    except OSError as error:
        raise InvalidEtcdFile(f"cannot read {path}: {error.strerror or error}") from error


def _lock(fd: int, path: Path) -> None:
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise InvalidEtcdFile(
            f"{path} is in use: stop etcd first, pass a snapshot of it instead, or copy its data"
            " with `kvshim import --from-endpoint`"
        ) from None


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


def _check_log(file: BboltFile, log: Path) -> None:
    if not any(log.glob("*.wal")):
        raise InvalidEtcdFile(
            f"no WAL files found in {log}, so the store may lack the latest writes (did etcd run "
            "with --wal-dir?): run `etcdctl snapshot save` while etcd is running, and import the "
            "snapshot"
        )
    stored = parse_number(dict(file.bucket(META)).get(CONSISTENT_INDEX))
    last = _last_index(log)
    if last > stored:
        raise InvalidEtcdFile(
            f"etcd did not shut down cleanly: its WAL ends at entry {last}, but its store at entry "
            f"{stored}. Start etcd and stop it cleanly, or run `etcdctl snapshot save` while it is "
            "running"
        )


def _last_index(log: Path) -> int:
    """The last entry of the newest log file that has one.

    An incomplete entry at the end was never acknowledged. A frame is an 8-byte length, whose upper
    bits hold the padding, followed by a record.
    """
    for path in sorted(log.glob("*.wal"), reverse=True):
        data = path.read_bytes()  # etcd begins a new file at 64 MiB
        at, last = 0, 0
        while at + _FRAME.size <= len(data):
            (frame,) = _FRAME.unpack_from(data, at)
            length, padding = frame & ((1 << 56) - 1), (frame >> 56) & 7 if frame >> 63 else 0
            body = data[at + _FRAME.size : at + _FRAME.size + length]
            if length == 0 or len(body) < length:
                break
            try:
                record = WalRecord.FromString(body)
                if record.type == _ENTRY:
                    last = WalEntry.FromString(record.data).index
            except DecodeError:
                break
            at += _FRAME.size + length + padding
        if last:
            return last
    return 0
