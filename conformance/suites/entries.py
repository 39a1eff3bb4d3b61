"""Prints the log of a stopped member in etcd's format: `python entries.py DATA_DIRECTORY`.

etcd's checker of histories needs all requests in the order in which they took effect. It reads
`InternalRaftRequest`, whose fields hold the same messages as kvshim's commands.
"""

import json
import sys
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.datadir import RAFT_NAME
from raft.interface import Entry, EntryKind, Index
from raft.storage.log_storage import LogStorage

FIELDS: Final = {
    "put": 4,
    "delete_range": 5,
    "txn": 6,
    "compaction": 7,
    "lease_grant": 8,
    "lease_revoke": 9,
}
"""Field numbers in `InternalRaftRequest`."""

EVERYTHING: Final = 1 << 40


def entries(directory: Path) -> Iterator[dict[str, object]]:
    """All committed entries. Entries that are no request of a client have no data.

    Yields nothing for a member that joined later, whose log begins after a snapshot.
    """
    log = LogStorage.open(directory / RAFT_NAME)
    if log.first_index > 2:
        return
    yield _line(1, 1, b"")  # stands for the first members
    for entry in log.entries(Index(2), Index(log.hard_state.commit), EVERYTHING):
        yield _line(entry.index, entry.term, as_etcd(entry))
    log.close()


def as_etcd(entry: Entry) -> bytes:
    """An `InternalRaftRequest`, or nothing."""
    if entry.kind is not EntryKind.NORMAL or not entry.data:
        return b""
    command = Command.FromString(entry.data)
    name = command.WhichOneof("operation")
    if name not in FIELDS:
        return b""
    message: bytes = getattr(command, name).SerializeToString()
    return bytes([FIELDS[name] << 3 | 2]) + _varint(len(message)) + message


def _varint(number: int) -> bytes:
    groups = []
    while number > 0x7F:
        groups.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*groups, number])


def _line(index: int, term: int, data: bytes) -> dict[str, object]:
    return {"Index": index, "Term": term, "Data": b64encode(data).decode()}


if __name__ == "__main__":
    print(json.dumps(list(entries(Path(sys.argv[1])))))
