"""Reads the buckets of a bbolt file, and their pairs in order. The file must not be changing.

Pages are read one after the other, so only one page per tree level is in memory. The reader trusts
nothing in the file: a page that is out of range, has the wrong kind or forms a cycle raises
`BadBboltFile`. The calling thread owns everything.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Self

from kvshim.store.bbolt.layout import (
    BRANCH_ELEMENT,
    BRANCH_PAGE,
    BUCKET,
    BUCKET_FLAG,
    ELEMENT_BYTES,
    LEAF_ELEMENT,
    LEAF_PAGE,
    META_BYTES,
    META_PAGES,
    PAGE,
    BadBboltFile,
    Meta,
    possible_page_sizes,
)

_DEPTH_MAX: Final = 32
"""The maximum depth of a tree: enough for 2 ** 32 pages."""


_PAGE_BYTES_MAX: Final = 1 << 30
"""Limit on a page with its overflow pages, in case of damage. It exceeds etcd's largest value."""


class BboltFile:
    """An open file. `pages_read` grows while pairs are read, for a progress display."""

    def __init__(self, path: Path, fd: int) -> None:
        self._path = path
        self._fd = fd
        self._meta = self._find_meta()
        self.pages = self._meta.pages
        self.pages_read = 0

    @classmethod
    @contextmanager
    def open(cls, path: Path) -> Iterator[Self]:
        """Open a file. Raises `BadBboltFile`, also when the file cannot be read."""
        try:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as error:
            raise BadBboltFile(f"cannot read {path}: {error.strerror or error}") from error
        try:
            yield cls(path, fd)
        finally:
            os.close(fd)

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """A bucket's pairs in order; none if the bucket does not exist. Raises `BadBboltFile`."""
        for found, flags, value in self._walk(self._meta.root, _DEPTH_MAX):
            if found == name and flags & BUCKET_FLAG:
                for key, _, pair_value in self._bucket_at(value):
                    yield key, pair_value

    def names(self) -> list[bytes]:
        """The names of all buckets."""
        found = self._walk(self._meta.root, _DEPTH_MAX)
        return [name for name, flags, _ in found if flags & BUCKET_FLAG]

    def _bucket_at(self, value: bytes) -> Iterator[tuple[bytes, int, bytes]]:
        if len(value) < BUCKET.size:
            raise self._damaged("a bucket is truncated")
        root, _ = BUCKET.unpack_from(value)
        if root:
            yield from self._walk(root, _DEPTH_MAX)
        else:
            yield from self._leaf(value[BUCKET.size :], "a page inside a bucket")

    def _walk(self, page_id: int, depth: int) -> Iterator[tuple[bytes, int, bytes]]:
        """(key, flags, value) of a tree in order."""
        where = f"page {page_id}"
        if depth == 0:
            raise self._damaged(f"{where} exceeds the maximum tree depth")
        page = self._page(page_id)
        kind = PAGE.unpack_from(page)[1]
        if kind == LEAF_PAGE:
            yield from self._leaf(page, where)
        elif kind == BRANCH_PAGE:
            for child in self._children(page, where):
                yield from self._walk(child, depth - 1)
        else:
            raise self._damaged(f"{where} is neither a branch nor a leaf page")

    def _children(self, page: bytes, where: str) -> list[int]:
        elements = self._elements(page, where)
        return [child for _, _, child in BRANCH_ELEMENT.iter_unpack(elements)]

    def _leaf(self, page: bytes, where: str) -> Iterator[tuple[bytes, int, bytes]]:
        at, size = PAGE.size, len(page)
        for flags, pos, key_bytes, value_bytes in LEAF_ELEMENT.iter_unpack(
            self._elements(page, where)
        ):
            begin = at + pos
            end = begin + key_bytes + value_bytes
            if end > size:
                raise self._damaged(f"{where} has elements beyond its end")
            yield page[begin : begin + key_bytes], flags, page[begin + key_bytes : end]
            at += ELEMENT_BYTES

    def _elements(self, page: bytes, where: str) -> bytes:
        if len(page) < PAGE.size:
            raise self._damaged(f"{where} is truncated")
        count = PAGE.unpack_from(page)[2]
        elements = page[PAGE.size : PAGE.size + count * ELEMENT_BYTES]
        if len(elements) != count * ELEMENT_BYTES:
            raise self._damaged(f"{where} has elements beyond its end")
        return elements

    def _page(self, page_id: int) -> bytes:
        """A page with its overflow pages."""
        size = self._meta.page_size
        if not META_PAGES <= page_id < self._meta.pages:
            raise self._damaged(f"page {page_id} is out of range")
        page = self._read(page_id * size, size)
        own_id, _, _, overflow = PAGE.unpack_from(page)
        if own_id != page_id:
            raise self._damaged(f"page {page_id} has the ID of page {own_id}")
        if page_id + overflow >= self._meta.pages:
            raise self._damaged(f"page {page_id} extends beyond the end of the file")
        if overflow * size >= _PAGE_BYTES_MAX:
            raise self._damaged(f"page {page_id} exceeds the maximum page size")
        self.pages_read += 1 + overflow
        if overflow:
            page += self._read((page_id + 1) * size, overflow * size)
        return page

    def _read(self, begin: int, size: int) -> bytes:
        try:
            data = os.pread(self._fd, size, begin)
        except OSError as error:
            raise self._damaged(
                f"read failed at offset {begin}: {error.strerror or error}"
            ) from error
        if len(data) < size:
            raise self._damaged("the file is truncated")
        return data

    def _find_meta(self) -> Meta:
        """The newer one of the complete meta pages."""
        found = []
        for begin in (0, *possible_page_sizes()):
            meta = Meta.parse(os.pread(self._fd, META_BYTES, begin))
            if meta is not None and begin in (0, meta.page_size):
                found.append(meta)
        if not found:
            raise BadBboltFile(
                f"{self._path} is not an etcd snapshot or database: it is not a bbolt file"
            )
        meta = max(found, key=lambda one: one.transaction)
        if meta.pages * meta.page_size > os.fstat(self._fd).st_size:
            raise self._damaged("the file is truncated")
        return meta

    def _damaged(self, reason: str) -> BadBboltFile:
        return BadBboltFile(f"{self._path} is damaged: {reason}")
