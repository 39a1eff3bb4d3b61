"""The damaged key that was found last, for `kvshim status` and notifications. Any thread."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from kvshim.base.errors import DamagedRow

KEY_BYTES_MAX: Final = 256

_NOT_PLAIN: Final = re.compile(rb"[^\w./-]")


class DamagedKey:
    """Remembers the last damaged key until the store's file is replaced."""

    def __init__(self) -> None:
        self._finding: tuple[Path | None, DamagedRow | None] = None, None

    def record(self, store_file: Path, rows: Iterable[DamagedRow | None]) -> None:
        """Remember the first of these rows. Without one, the earlier finding is forgotten."""
        row = next(filter(None, rows), None)
        # A copy, since a traceback would keep whole responses in memory.
        self._finding = store_file, DamagedRow(row.key, row.revision) if row else None

    def row(self, store_file: Path) -> DamagedRow | None:
        """The version that was found last in this file."""
        found_in, row = self._finding
        return row if found_in == store_file else None

    def description(self, store_file: Path) -> str:
        """The key and its revision, as a phrase; empty if none is known in this file."""
        row = self.row(store_file)
        return f"{describe_key(row.key)} at revision {row.revision}" if row else ""


def describe_key(key: bytes) -> str:
    """A phrase of bounded length."""
    word = _quoted(key[:KEY_BYTES_MAX])
    return f"key {word}" if len(key) <= KEY_BYTES_MAX else f"a key that begins with {word}"


def _quoted(key: bytes) -> str:
    """One word of a shell. A client chose it: it must not pass for a sentence, command or URL."""
    escaped = _NOT_PLAIN.sub(lambda byte: b"\\x%02x" % ord(byte[0]), key)
    return f"'{key.decode()}'" if escaped == key else f"$'{escaped.decode()}'"
