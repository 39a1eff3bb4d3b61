"""The name and the format of an index: the changes of keys between two full backups.

    <timeline>/index/<entry>-<entry>-<term>-<crc>-<revision>-<revision>.idx[.age]

The log holds requests, and only a replay shows what they changed. An index keeps that result, so
that `kvshim history` need not replay. No restore needs it. docs/design/inspection.md has the
reasons.

The file is a series of Zstandard frames: for each block an `IndexBlock` and its values, and then
an `IndexSummary`. It ends with the size of that last frame, and the CRC-32 of all bytes before.
"""

import re
import struct
import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import accumulate, chain
from typing import IO, Final, NamedTuple, Self

from kvshim.backup.layout.names import ENCRYPTED, EntryName
from kvshim.backup.layout.zstd_frames import compress_frame, decompress_frame
from kvshim.pb.kvshim.backup_pb2 import IndexBlock, IndexSummary
from kvshim.store.backend.version_ids import first_id, last_id

INDEX: Final = "index/"
FORMAT: Final = 1

BLOCK_BYTES = 2 << 20
"""Before compression. One value costs the decompression of its block, a few milliseconds."""

MODIFIED: Final = 0
CREATED: Final = 1
DELETED: Final = 2

_CHANGE_BYTES: Final = 128
"""The memory of a change besides its key and its values."""
_NUMBER: Final = struct.Struct("<I")
_NAME: Final = re.compile(
    rf"{INDEX}([0-9]{{20}})-([0-9]{{20}})-([0-9]+)-([0-9a-f]{{8}})-([0-9]+)-([0-9]+)\.idx(\.age)?"
)


@dataclass(frozen=True, slots=True)
class IndexName:
    """The index from the full backup at entry `first` to that at `last`."""

    first: int
    last: EntryName
    first_revision: int
    last_revision: int
    encrypted: bool = False

    @property
    def file(self) -> str:
        """The file's name in the timeline."""
        revisions = f"{self.first_revision}-{self.last_revision}"
        suffix = ENCRYPTED if self.encrypted else ""
        return f"{INDEX}{self.first:020}-{self.last}-{revisions}.idx{suffix}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for a foreign file."""
        if (match := _NAME.fullmatch(name)) is None:
            return None
        first, last, term, crc, first_revision, last_revision, encrypted = match.groups()
        entry = EntryName(int(last), int(term), int(crc, 16))
        return cls(int(first), entry, int(first_revision), int(last_revision), bool(encrypted))


class IndexedChange(NamedTuple):
    """A change without its values. `id` is as in `kvshim.store.backend.version_ids`."""

    id: int
    key: bytes
    kind: int
    size: int


class IndexWriter:
    """Writes an index as its changes arrive, and keeps one block in memory."""

    def __init__(self, write: Callable[[bytes], object], first_revision: int) -> None:
        self._write = write
        self._summary = IndexSummary(format=FORMAT, first_revision=first_revision)
        self._ticked = first_revision
        self._crc = 0
        self._keys: dict[bytes, int] = {}
        self._rows: list[tuple[int, int, int, int, int]] = []
        self._values = bytearray()
        self._id = self._overhead = 0

    def add(self, version_id: int, key: bytes, kind: int, previous: bytes, value: bytes) -> None:
        """Add the next change."""
        if key in self._keys:
            previous = b""  # the block has it
        number = self._keys.setdefault(key, len(self._keys))
        self._rows.append((number, version_id - self._id, kind, len(previous), len(value)))
        self._id = version_id
        self._values += previous
        self._values += value
        self._overhead += _CHANGE_BYTES + len(key)
        if len(self._values) + self._overhead >= BLOCK_BYTES:
            self._write_block()

    def tick(self, time_ms: int, index: int, revision: int) -> None:
        """Note that all up to entry `index` and `revision` was committed before a time."""
        if revision > self._ticked:
            self._summary.ticks.add(time_ms=time_ms, index=index, revision=revision)
            self._ticked = revision

    def finish(self, last_revision: int) -> None:
        """Write the rest of the file."""
        if self._rows:
            self._write_block()
        self._summary.last_revision = last_revision
        self._emit(_NUMBER.pack(self._frame(self._summary.SerializeToString())))
        self._write(_NUMBER.pack(self._crc))

    def _write_block(self) -> None:
        key_numbers, id_steps, kinds, previous_sizes, sizes = zip(*self._rows, strict=True)
        block = IndexBlock(
            keys=self._keys,
            key_numbers=key_numbers,
            id_steps=id_steps,
            kinds=kinds,
            previous_sizes=previous_sizes,
            sizes=sizes,
        )
        changes_bytes = self._frame(block.SerializeToString())
        values_bytes = self._frame(self._values)
        self._summary.blocks.add(
            last_id=self._id, changes_bytes=changes_bytes, values_bytes=values_bytes
        )
        self._keys, self._rows, self._values = {}, [], bytearray()
        self._id = self._overhead = 0

    def _frame(self, data: bytes | bytearray) -> int:
        frame = compress_frame(data)
        self._emit(frame)
        return len(frame)

    def _emit(self, data: bytes) -> None:
        self._crc = zlib.crc32(data, self._crc)
        self._write(data)


def is_intact(file: IO[bytes], begin: int, end: int) -> bool:
    """Does the index in this part of a file match its checksum? Raises `OSError`."""
    crc, body_end = 0, end - _NUMBER.size
    for offset in range(file.seek(begin), body_end, BLOCK_BYTES):
        crc = zlib.crc32(file.read(min(BLOCK_BYTES, body_end - offset)), crc)
    return body_end - begin > _NUMBER.size and file.read(_NUMBER.size) == _NUMBER.pack(crc)


class IndexBlockValues:
    """The values of one block."""

    def __init__(self, block: IndexBlock, values: bytes) -> None:
        self._ids = list(accumulate(block.id_steps))
        sizes = chain.from_iterable(zip(block.previous_sizes, block.sizes, strict=True))
        self._ends = list(accumulate(sizes, initial=0))
        self._values = values
        self._previous_at: list[int] = []
        newest: dict[int, int] = {}
        for position, key_number in enumerate(block.key_numbers):
            self._previous_at.append(newest.get(key_number, 2 * position))
            newest[key_number] = 2 * position + 1

    def has(self, version_id: int) -> bool:
        return self._ids[0] <= version_id <= self._ids[-1]

    def of(self, version_id: int) -> tuple[bytes, bytes]:
        """The previous and the new value of a change; empty where there is none."""
        position = bisect_left(self._ids, version_id)
        return self._value(self._previous_at[position]), self._value(2 * position + 1)

    def _value(self, number: int) -> bytes:
        return self._values[self._ends[number] : self._ends[number + 1]]


class IndexReader:
    """Reads an intact index, which is in a file from `begin` to `end`. Raises `OSError`."""

    def __init__(self, file: IO[bytes], begin: int, end: int) -> None:
        self._file = file
        summary_end = end - 2 * _NUMBER.size
        (size,) = _NUMBER.unpack(self._read(summary_end, _NUMBER.size))
        summary = IndexSummary.FromString(self._frame(summary_end - size, size))
        self.format = summary.format
        self.first_revision, self.last_revision = summary.first_revision, summary.last_revision
        self._blocks, self._ticks = summary.blocks, summary.ticks
        sizes = (block.changes_bytes + block.values_bytes for block in self._blocks)
        self._offsets = list(accumulate(sizes, initial=begin))

    def changes(
        self, wanted: Callable[[bytes], bool], after: int, through: int
    ) -> Iterator[IndexedChange]:
        """The changes of the wanted keys with `after < revision <= through`, newest first."""
        lowest, highest = first_id(after + 1), last_id(through)
        last = min(self._block_of(highest), len(self._blocks) - 1)
        for number in range(last, self._block_of(lowest) - 1, -1):
            block = self._block(number)
            keys = {at: key for at, key in enumerate(block.keys) if wanted(key)}
            if not keys:
                continue
            columns = accumulate(block.id_steps), block.key_numbers, block.kinds, block.sizes
            yield from reversed(
                [
                    IndexedChange(version_id, keys[at], kind, size)
                    for version_id, at, kind, size in zip(*columns, strict=True)
                    if at in keys and lowest <= version_id <= highest
                ]
            )

    def values_around(self, version_id: int) -> IndexBlockValues:
        """The values of the block that has a change."""
        number = self._block_of(version_id)
        about = self._blocks[number]
        values = self._frame(self._offsets[number] + about.changes_bytes, about.values_bytes)
        return IndexBlockValues(self._block(number), values)

    def time_of(self, revision: int) -> int | None:
        """The time of the first moment that holds a revision."""
        at = bisect_left(self._ticks, revision, key=lambda tick: tick.revision)
        return self._ticks[at].time_ms if at < len(self._ticks) else None

    def revision_at(self, index: int) -> int:
        """The revision at the last moment up to an entry."""
        at = bisect_right(self._ticks, index, key=lambda tick: tick.index)
        return self._ticks[at - 1].revision if at else self.first_revision

    def _block_of(self, version_id: int) -> int:
        return bisect_left(self._blocks, version_id, key=lambda block: block.last_id)

    def _block(self, number: int) -> IndexBlock:
        size = self._blocks[number].changes_bytes
        return IndexBlock.FromString(self._frame(self._offsets[number], size))

    def _frame(self, offset: int, size: int) -> bytes:
        return decompress_frame(self._read(offset, size))

    def _read(self, offset: int, size: int) -> bytes:
        self._file.seek(offset)
        return self._file.read(size)
