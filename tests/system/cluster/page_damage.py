"""Damages single pages of a store that no node is using."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import apsw

from kvshim.store.backend.options import BackendOptions

PAGE_BYTES = BackendOptions().page_size


def root_of(store: Path, name: str) -> int:
    """The offset of the first page of a table or an index."""
    with closing(apsw.Connection(str(store), flags=apsw.SQLITE_OPEN_READONLY)) as db:
        ((root,),) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", (name,))
    return (root - 1) * PAGE_BYTES


def page_with(store: Path, content: bytes) -> int:
    """The offset of the last page that holds these bytes."""
    return store.read_bytes().rindex(content) // PAGE_BYTES * PAGE_BYTES


def overwrite(store: Path, offset: int, content: bytes = bytes(PAGE_BYTES)) -> None:
    with store.open("r+b") as file:
        file.seek(offset)
        file.write(content)


def flip(store: Path, offset: int) -> None:
    overwrite(store, offset, bytes([store.read_bytes()[offset] ^ 1]))


def overstate_length(store: Path) -> None:
    """SQLite refuses to open a file whose header counts too many pages. Every row is intact."""
    flip(store, 29)
