"""Dqlite's checksum, and the payloads of its log entries. No I/O.

Numbers are little-endian. The formats are those of dqlite's `command.h` and `raft/configuration.c`.
"""

import struct
import zlib
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

DATABASE: Final = b"k8s\0"
"""The name of Kubernetes' database. Names are padded to a multiple of 8 bytes."""
FORMAT: Final = 1
CHUNK_BYTES: Final = 1 << 20
PAGE_SIZES: Final = frozenset(1 << power for power in range(9, 17))

_MIRRORED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_ALL_BITS: Final = 0xFFFFFFFF
_TABLE_LEAF: Final = 13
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
    except struct.error, ValueError, IndexError:
        raise DqliteDamage("incomplete list of members") from None
    if version != FORMAT:
        raise DqliteDamage("list of members in an unknown format")
    return voters


def parse_pages(command: memoryview) -> dict[int, memoryview]:
    """The pages that a command writes to Kubernetes' database, by number. Raises `DqliteDamage`."""
    if len(command) < 16 or command[0] != FORMAT or command[1] not in (_FRAMES, *_WITHOUT_EFFECT):
        raise DqliteDamage("unknown command")
    if command[1] != _FRAMES or bytes(command[8:12]) != DATABASE:
        return {}
    if len(command) < _FRAMES_HEADER.size:
        raise DqliteDamage("incomplete transaction")
    commits, count, size = _FRAMES_HEADER.unpack_from(command)
    first = _FRAMES_HEADER.size + 8 * count
    if not commits or size not in PAGE_SIZES or first + count * size > len(command):
        raise DqliteDamage("incomplete transaction")
    numbers = struct.unpack_from(f"<{count}Q", command, _FRAMES_HEADER.size)
    return {number: command[first + i * size :][:size] for i, number in enumerate(numbers)}


def rows_within(pages: Mapping[int, memoryview]) -> set[int]:
    """The ids of the rows that are in these pages with their overflow (SQLite's format, 1.6)."""
    rows = set()
    for page in (page for page in pages.values() if page[0] == _TABLE_LEAF):
        local_max, local_min = len(page) - 35, (len(page) - 12) * 32 // 255 - 23
        with suppress(struct.error, IndexError):  # a free page may hold anything
            for cell in struct.unpack_from(f">{int.from_bytes(page[3:5])}H", page, 8):
                size, at = _varint(page, cell)
                row, at = _varint(page, at)
                local = local_min + (size - local_min) % (len(page) - 4)
                at += local if local <= local_max else local_min
                if size <= local_max or int.from_bytes(page[at : at + 4]) in pages:
                    rows.add(row)
    return rows


def _varint(page: memoryview, begin: int) -> tuple[int, int]:
    value = 0
    for at in range(begin, begin + 8):
        value = value << 7 | page[at] & 0x7F
        if page[at] < 0x80:
            return value, at + 1
    return value << 8 | page[begin + 8], begin + 9
