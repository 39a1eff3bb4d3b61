"""How frames are laid out in `raft.db-entries`, and what the bytes after the last one mean. Pure.

Format 3 writes frames back to back. Format 4 spreads each frame over sectors:

    sector   CRC-32C of all that follows (4 bytes), tag of the extent (8), number of the sector
             within its frame (4), 496 bytes of the frame, padded with zeros

A disk writes a sector whole or not at all, so only damage leaves one with a wrong checksum.
docs/design/log.md has the reasons.
"""

from enum import Enum, auto
from struct import Struct
from typing import Final

from google_crc32c import value as crc32c

from raft.storage.entry_frames import TAG_BYTES

SECTOR_BYTES: Final = 512

_CRC: Final = Struct("<I")
_HEADER: Final = Struct(f"<{TAG_BYTES}sI")
_CRC_BYTES: Final = _CRC.size
_HEADER_BYTES: Final = _CRC.size + _HEADER.size
_PAYLOAD_BYTES: Final = SECTOR_BYTES - _HEADER_BYTES
_pack_crc: Final = _CRC.pack
_pack_checked: Final = Struct(f"{_HEADER.format}{_PAYLOAD_BYTES}s").pack
"""All of a sector but its checksum. It pads the payload with zeros."""


class LogEnd(Enum):
    """What follows the last whole frame of a log."""

    WHOLE = auto()
    TORN = auto()
    """Part of a frame that was never synced."""
    DAMAGED = auto()
    UNKNOWN = auto()
    """Format 3 cannot tell a torn frame from a damaged one, or from none."""


class Layout:
    """Format 3."""

    def __init__(self) -> None:
        self.name = b""
        """Precedes the tag in the row of an extent."""
        self.alignment = 1
        """Frames begin at multiples of this in `unpack`'s result."""

    def stored_bytes(self, size: int) -> int:
        """Return the bytes of the file that `size` bytes of frames take."""
        return size

    def rounded(self, size: int) -> int:
        """Round an offset or a size up to where an extent may begin."""
        return size

    def pack(self, tag: bytes, frame: bytes) -> bytes:
        """Return a frame as it is stored."""
        return frame

    def unpack(self, stored: bytes) -> bytes:
        """Return the frames in stored bytes, unchecked: they have checksums of their own."""
        return stored

    def judge_end(self, rest: bytes, size: int, tag: bytes) -> LogEnd:
        """Classify the `size` bytes of an open extent that follow its last whole frame.

        `rest` is what the file has of them. A frame is written only when the one before it is
        durable, so a later frame proves damage.
        """
        return LogEnd.DAMAGED if tag in rest[1:] else LogEnd.UNKNOWN


class SectorLayout(Layout):
    """Format 4."""

    def __init__(self) -> None:
        self.name = b"\x04"
        self.alignment = _PAYLOAD_BYTES

    def stored_bytes(self, size: int) -> int:
        return (size + _PAYLOAD_BYTES - 1) // _PAYLOAD_BYTES * SECTOR_BYTES

    def rounded(self, size: int) -> int:
        return size + -size % SECTOR_BYTES

    def pack(self, tag: bytes, frame: bytes) -> bytes:
        pieces: list[bytes] = []
        for number in range((len(frame) + _PAYLOAD_BYTES - 1) // _PAYLOAD_BYTES):
            at = number * _PAYLOAD_BYTES
            checked = _pack_checked(tag, number, frame[at : at + _PAYLOAD_BYTES])
            pieces.append(_pack_crc(crc32c(checked)))
            pieces.append(checked)
        return b"".join(pieces)

    def unpack(self, stored: bytes) -> bytes:
        starts = range(0, len(stored), SECTOR_BYTES)
        return b"".join([stored[at + _HEADER_BYTES : at + SECTOR_BYTES] for at in starts])

    def judge_end(self, rest: bytes, size: int, tag: bytes) -> LogEnd:
        headers = [
            sector_header(rest[at : at + SECTOR_BYTES]) for at in range(0, size, SECTOR_BYTES)
        ]
        written = 0
        for number, header in enumerate(headers):
            if header is not None and header[0] == tag:
                if header[1] != number:
                    return LogEnd.DAMAGED  # of a later frame
                written += 1
        for header in headers:
            if header is None:
                return LogEnd.DAMAGED
            if header[0] != tag:  # the write never reached this sector, so it was never synced
                return LogEnd.TORN if written else LogEnd.WHOLE
        return LogEnd.DAMAGED if written else LogEnd.WHOLE


def sector_header(sector: bytes) -> tuple[bytes, int] | None:
    """Return a sector's tag and its number within its frame; None if it is invalid."""
    if len(sector) < SECTOR_BYTES or _CRC.unpack_from(sector)[0] != crc32c(sector[_CRC_BYTES:]):
        return None
    tag, number = _HEADER.unpack_from(sector, _CRC_BYTES)
    return tag, number


PLAIN: Final = Layout()
SECTORS: Final = SectorLayout()

BLANK_SECTOR: Final = SECTORS.pack(bytes(TAG_BYTES), b"\x00")
"""A valid sector that belongs to no extent."""
