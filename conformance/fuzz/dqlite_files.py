"""Fuzzes the readers of Dqlite's files. Some inputs get valid checksums, to reach the payloads."""

import gzip
import struct
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import lz4.frame

from kvshim.base.errors import KvshimError
from kvshim.store.exchange.dqlite.dbctl import convert_backup, is_dbctl_backup
from kvshim.store.exchange.dqlite.member import UnreadableDqlite, read_member
from tests.support.dqlite import MadeEntry, closed_name, history, segment, snapshot_content

LOG = history(3)
TARGET_BYTES_MAX = 64 << 20
FILES = (
    ("open-1", bytes),
    (closed_name(3, 4), bytes),
    ("open-1", lambda data: segment([MadeEntry(1, 1, data, b"")])),
    ("open-1", lambda data: segment([MadeEntry(1, 3, data, b"")])),
    ("snapshot-1-3-0", bytes),
    ("backup", bytes),
)
"""The file that an input becomes, chosen by its first byte."""


def dqlite(data: bytes) -> None:
    """No file keeps the intact entries before it from being saved, or fills the disk."""
    if not data:
        return
    name, encode = FILES[data[0] % len(FILES)]
    with tempfile.TemporaryDirectory() as folder:
        path, target = Path(folder, name), Path(folder, "kine.db")
        path.write_bytes(encode(data[1:]))
        if name == "backup":
            is_dbctl_backup(path)
            with suppress(KvshimError):
                convert_backup(path, target)
        else:
            Path(folder, closed_name(1, 2)).write_bytes(segment(LOG[:2]))
            try:
                assert read_member(path.parent, target).last_index >= 2
            except UnreadableDqlite:  # a closed segment with valid checksums is trusted
                assert name == closed_name(3, 4)
        assert target.stat().st_size <= TARGET_BYTES_MAX


def seeds() -> Iterator[bytes]:
    members, _, write = LOG
    yield b"\0" + segment([write]) + bytes(600)
    yield b"\1" + segment([members, write])
    yield b"\2" + write.payload
    yield b"\3" + members.payload
    wal = struct.pack(">8xI20xI20x", 512, 1) + write.database[:512]
    yield b"\4" + snapshot_content(write.database, wal)
    yield b"\4" + lz4.frame.compress(snapshot_content(write.database))
    archive = b""
    for name in ("b/0.key", "b/0.data"):
        header = tarfile.TarInfo(name)
        header.size = 1
        archive += header.tobuf() + b"k".ljust(512, b"\0")
    yield b"\5" + archive + bytes(512)
    yield b"\5" + gzip.compress(archive + bytes(512), mtime=0)
