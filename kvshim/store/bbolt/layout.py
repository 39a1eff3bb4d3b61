"""The layout of a bbolt file: pages of one size, of which two are meta pages.

All numbers are little-endian. A page begins with its id, its kind, the number of its elements and
the number of overflow pages that follow it. Then come the elements, sixteen bytes each, and then
their keys and values. Each element stores the offset from its own start to its key.

    page      id u64, flags u16, count u16, overflow u32
    branch    pos u32, key bytes u32, child page u64
    leaf      flags u32, pos u32, key bytes u32, value bytes u32
    bucket    root page u64, sequence u64; the value of a leaf element with flag 1. With root page 0
              a complete leaf page follows in the value, which has no page of its own.
    meta      magic, version, page size, flags (u32 each), root bucket, free list's page, number of
              pages, transaction (u64 each), FNV-1a of all that
"""

import struct
from dataclasses import dataclass
from typing import Final, Self

from kvshim.base.errors import KvshimError

PAGE: Final = struct.Struct("<QHHI")
BRANCH_ELEMENT: Final = struct.Struct("<IIQ")
LEAF_ELEMENT: Final = struct.Struct("<IIII")
BUCKET: Final = struct.Struct("<QQ")
_META: Final = struct.Struct("<IIIIQQQQQ")
_SUM: Final = struct.Struct("<Q")

META_BYTES: Final = PAGE.size + _META.size + _SUM.size
ELEMENT_BYTES: Final = 16

BRANCH_PAGE: Final = 0x01
LEAF_PAGE: Final = 0x02
META_PAGE: Final = 0x04
BUCKET_FLAG: Final = 0x01

META_PAGES: Final = 2
NO_FREE_LIST: Final = (1 << 64) - 1
"""The file has no free list, so a writer such as etcd scans it for free pages when it opens it."""

_MAGIC: Final = 0xED0CDAED
_VERSION: Final = 2
_PAGE_SIZES: Final = tuple(1 << bits for bits in range(9, 17))


class BadBboltFile(KvshimError):
    """The file is not a bbolt file, or is damaged. The message says where."""


@dataclass(frozen=True, slots=True)
class Meta:
    """The content of a meta page. `pages` is the length of the used part of the file, in pages."""

    page_size: int
    root: int
    pages: int
    transaction: int

    def page(self, page_id: int) -> bytes:
        """The encoded page, without its padding."""
        body = _META.pack(
            _MAGIC,
            _VERSION,
            self.page_size,
            0,
            self.root,
            0,
            NO_FREE_LIST,
            self.pages,
            self.transaction,
        )
        return PAGE.pack(page_id, META_PAGE, 0, 0) + body + _SUM.pack(fnv_1a(body))

    @classmethod
    def parse(cls, data: bytes) -> Self | None:
        """Parse the beginning of a meta page.

        None if it is not one, or was not written completely.
        """
        if len(data) < META_BYTES:
            return None
        body = data[PAGE.size : PAGE.size + _META.size]
        magic, version, page_size, _, root, _, _, pages, transaction = _META.unpack(body)
        (checksum,) = _SUM.unpack_from(data, PAGE.size + _META.size)
        if (magic, version) != (_MAGIC, _VERSION) or checksum != fnv_1a(body):
            return None
        if page_size not in _PAGE_SIZES:
            return None
        return cls(page_size, root, pages, transaction)


def possible_page_sizes() -> tuple[int, ...]:
    """Offsets where the second meta page may begin, if the first cannot be read."""
    return _PAGE_SIZES


def fnv_1a(data: bytes) -> int:
    """The 64-bit FNV-1a hash."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value
