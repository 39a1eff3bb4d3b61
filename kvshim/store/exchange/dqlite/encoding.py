"""Dqlite's checksum, and the payloads of its log entries. No I/O.

Numbers are little-endian. The formats are those of dqlite's `command.h` and `raft/configuration.c`.
"""

from __future__ import annotations

import struct
import zlib
from typing import Final

DATABASE: Final = b"k8s\0"
"""The name of Kubernetes' database. Names are padded to a multiple of 8 bytes."""
FORMAT: Final = 1
CHUNK_BYTES: Final = 1 << 20
PAGE_SIZES: Final = frozenset(1 << power for power in range(9, 17))

_MIRRORED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_ALL_BITS: Final = 0xFFFFFFFF
_VOTER: Final = 1
_FRAMES: Final = 2
_WITHOUT_EFFECT: Final = (1, 3, 4)
"""The commands open, undo and checkpoint."""
_FRAMES_HEADER: Final = struct.Struct("<28xB3xIH2x")
"""Whether the transaction commits, its number of pages, and their size."""


class DqliteDamage(Exception):
    """Bytes that Dqlite did not write. The text is the reason, without the file's name."""


def checksum(data: bytes | memoryview) -> int:
    """CRC-32 with the highest bit first, from 0, not inverted: zlib's, on mirrored bits."""
    crc = _ALL_BITS
    for at in range(0, len(data), CHUNK_BYTES):
        crc = zlib.crc32(bytes(data[at : at + CHUNK_BYTES]).translate(_MIRRORED), crc)
    return int.from_bytes((crc ^ _ALL_BITS).to_bytes(4, "little").translate(_MIRRORED), "big")


def parse_voters(configuration: bytes) -> dict[int, str]:
    """The voters' addresses by id. Raises `DqliteDamage`."""
    voters = {}
    try:
        version, count = struct.unpack_from("<BQ", configuration)
        at = 9
        for _ in range(count):
            (member,) = struct.unpack_from("<Q", configuration, at)
            end = configuration.index(0, at + 8)
            if configuration[end + 1] == _VOTER:
                voters[member] = configuration[at + 8 : end].decode(errors="replace")
            at = end + 2
    except (struct.error, ValueError, IndexError):
        raise DqliteDamage("incomplete list of members") from None
    if version != FORMAT:
        raise DqliteDamage("list of members in an unknown format")
    return voters


def parse_pages(command: memoryview) -> dict[int, memoryview]:
    """The pages that a command writes to Kubernetes' database, by number. Raises `DqliteDamage`."""
    if len(command) < 16 or command[0] != FORMAT or command[1] not in (_FRAMES, *_WITHOUT_EFFECT):
        raise DqliteDamage("unknown command")
    if command[1] != _FRAMES or command[8:12] != DATABASE:
        return {}
    if len(command) < _FRAMES_HEADER.size:
        raise DqliteDamage("incomplete transaction")
    commits, count, size = _FRAMES_HEADER.unpack_from(command)
    first = _FRAMES_HEADER.size + 8 * count
    if not commits or size not in PAGE_SIZES or first + count * size > len(command):
        raise DqliteDamage("incomplete transaction")
    numbers = struct.unpack_from(f"<{count}Q", command, _FRAMES_HEADER.size)
    return {number: command[first + i * size :][:size] for i, number in enumerate(numbers)}
