"""Reads the end of etcd's write-ahead log: its owner, and the entries that the store lacks.

A file is a series of frames: an 8-byte length, whose upper bits hold the padding, and a record.
Zeros follow the last one. Checksums are not verified, since no data is taken from the log.
"""

import os
import struct
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from kvshim.base.text import printable
from kvshim.pb.etcd.rpc_pb2 import DeleteRangeRequest, PutRequest, TxnRequest
from kvshim.pb.kvshim.etcd_wal_pb2 import (
    WalConfChange,
    WalEntry,
    WalMetadata,
    WalRecord,
    WalRequest,
    WalSnapshot,
)
from kvshim.store.exchange.replicas import ReplicaPosition

_FRAME: Final = struct.Struct("<Q")
_METADATA, _ENTRY, _SNAPSHOT = 1, 2, 5
_CONF_CHANGE: Final = 1
_CHUNK_BYTES: Final = 1 << 20


@dataclass(slots=True)
class EtcdWal:
    """A log, compared with a store that has applied the entries up to `stored`."""

    stored: ReplicaPosition
    end: ReplicaPosition = field(default_factory=lambda: ReplicaPosition(0, 0))
    owner: WalMetadata = field(default_factory=WalMetadata)
    unapplied: list[tuple[int, str]] = field(default_factory=list)
    """The index and a description of each entry after `stored`, except a new leader's empty one."""
    damaged: bool = False
    founders: list[bytes] = field(default_factory=list)
    """The members that the entries of term 1 add, as JSON."""
    snapshot: ReplicaPosition | None = None
    """The last one that the log records."""

    @property
    def is_restored(self) -> bool:
        """Is this all that `etcdutl snapshot restore` writes? A new cluster lacks the snapshot."""
        last = ReplicaPosition(1, len(self.founders))
        return not self.damaged and self.snapshot == self.stored == self.end == last

    def read(self, folder: Path) -> None:
        """Read from the file that contains `stored`. Raises `OSError`."""
        files = sorted(folder.glob("*.wal"))  # SEQUENCE-FIRST_INDEX.wal
        earlier = [
            at for at, file in enumerate(files) if file.stem[-16:] <= f"{self.stored.entry:016x}"
        ]
        for file in files[max(earlier, default=0) :]:
            self._read_file(file)
        self.damaged |= self.end.entry < self.stored.entry

    def _read_file(self, path: Path) -> None:
        with path.open("rb") as file:
            size = os.fstat(file.fileno()).st_size
            while len(head := file.read(_FRAME.size)) == _FRAME.size:
                (frame,) = _FRAME.unpack(head)
                length, padding = frame & ((1 << 56) - 1), (frame >> 56) & 7 if frame >> 63 else 0
                if not 0 < length <= size - file.tell():
                    break
                try:
                    self._add(WalRecord.FromString(file.read(length + padding)[:length]))
                except DecodeError:  # a torn last record was never acknowledged
                    break
            while rest := file.read(_CHUNK_BYTES):
                self.damaged |= rest != bytes(len(rest))

    def _add(self, record: WalRecord) -> None:
        if record.type == _METADATA:
            self.owner = WalMetadata.FromString(record.data)
        elif record.type == _ENTRY:
            entry = WalEntry.FromString(record.data)
            self.end = ReplicaPosition(entry.term, entry.index)
            if entry.term == 1 and entry.type == _CONF_CHANGE:
                self.founders.append(WalConfChange.FromString(entry.data).member_json)
            while self.unapplied and self.unapplied[-1][0] >= entry.index:
                self.unapplied.pop()  # a new leader replaced it
            if entry.index == self.stored.entry:
                self.stored = self.end
            elif entry.index > self.stored.entry and entry.data:
                self.unapplied.append((entry.index, _describe(entry)))
        elif record.type == _SNAPSHOT:
            snapshot = WalSnapshot.FromString(record.data)
            position = self.snapshot = ReplicaPosition(snapshot.term, snapshot.index)
            if snapshot.index == self.stored.entry:
                self.stored = position
            elif position > self.end and snapshot.index > self.stored.entry:
                self.unapplied.append((snapshot.index, "the leader's snapshot"))
            self.end = max(self.end, position)


def _describe(entry: WalEntry) -> str:
    """The kind of an entry and its first key, never a value."""
    if entry.type:
        return "membership change"
    try:
        request = WalRequest.FromString(entry.data)
        puts = [PutRequest.FromString(request.put)]
        deletions = [DeleteRangeRequest.FromString(request.delete)]
        for operation in TxnRequest.FromString(request.transaction).success:
            puts.append(operation.request_put)
            deletions.append(operation.request_delete_range)
    except DecodeError:
        return "other request"
    changes = [b"put " + each.key for each in puts if each.key]
    changes += [b"delete " + each.key for each in deletions if each.key]
    if changes:
        return printable(changes[0].decode(errors="backslashreplace"))
    return (request.WhichOneof("request") or "other request").replace("_", " ")
