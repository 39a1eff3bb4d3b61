"""Text for people: times, sizes, and users' text escaped for terminals and shells. Pure.

Names of members and logins, paths, URLs and errors from peers may hold any character. They are
stored and passed on unchanged, and escaped where they are shown: the log and `kvshim.cli.output`
apply `printable` to everything. A value inside an advised command goes through `shell`.
"""

import re
import shlex
import time
from collections.abc import Callable, Sequence
from typing import Final

_UNPRINTABLE: Final = re.compile(
    r"[\x00-\x1f\x7f-\x9f"  # control characters, which begin escape sequences and lines
    r"\u2028\u2029"  # line and paragraph separators
    r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # bidirectional controls, which reorder text
    r"\ud800-\udfff]"  # the bytes of a path that are not UTF-8
)


def printable(text: str) -> str:
    r"""`text` as one line, with control characters written as in Python: `\n`, `\x1b`, `\u202e`."""
    return _replace(text, lambda character: character.encode("unicode_escape").decode())


def printable_json(document: str) -> str:
    """The same for JSON without indentation. Its values stay equal."""
    return _replace(document, lambda character: f"\\u{ord(character):04x}")


def shell(*words: object) -> str:
    """Arguments of a command, quoted so that a shell reads each as one word, unchanged."""
    return " ".join(_quote(str(word)) for word in words)


def _quote(word: str) -> str:
    if not _UNPRINTABLE.search(word):
        return shlex.quote(word)
    # In '...' they would be raw. $'...' is POSIX since 2024, and much older in bash, zsh and ash.
    return "$'" + _replace(word.replace("\\", "\\\\").replace("'", "\\'"), _octal_bytes) + "'"


def _octal_bytes(character: str) -> str:
    of_path = "\udc80" <= character <= "\udcff"
    encoded = character.encode("utf-8", "surrogateescape" if of_path else "surrogatepass")
    return "".join(f"\\{byte:03o}" for byte in encoded)


def _replace(text: str, escape: Callable[[str], str]) -> str:
    return _UNPRINTABLE.sub(lambda found: escape(found[0]), text)


def name_or_id(name: str | None, member_id: int) -> str:
    """A member's name, or else its ID in hex: one that has never started has no name."""
    return name or f"{member_id:x}"


def go_duration(seconds: float) -> str:
    """A duration in Go's format, as in etcd's lines: `1.5s`, `2.839394ms`, `98.946µs`."""
    for unit, size in (("s", 1.0), ("ms", 1e-3)):
        if seconds >= size:
            return f"{round(seconds / size, 6):.15g}{unit}"
    return f"{round(seconds * 1e6, 3):.15g}µs"


def duration_flag(seconds: float) -> str:
    """A duration as people write it in a flag: whole hours as `72h`, others as `go_duration`."""
    return go_duration(seconds) if seconds % 3600 else f"{seconds // 3600:.0f}h"


def utc(seconds: float) -> str:
    """A Unix time in RFC 3339, rounded down to the second."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def format_size(size: int) -> str:
    """Bytes with one decimal, in the largest unit that fits."""
    for shift, unit in ((30, "GiB"), (20, "MiB"), (10, "KiB")):
        if size >> shift:
            return f"{size / (1 << shift):.1f} {unit}"
    return f"{size} B" if size else "0"


def rough_size(size: int) -> str:
    """Bytes as whole MiB or KiB, for estimates."""
    return f"{size >> 20} MiB" if size >> 20 else f"{max(1, size >> 10)} KiB"


def format_age(seconds: int) -> str:
    """An age in one unit, rounded down: `90s`, `5m`, `47h`, `12d`."""
    count, unit = _in_one_unit(seconds)
    return f"{count}{unit[0]}"


def ago(seconds: float) -> str:
    """How long ago something was: `17 seconds ago`. Another machine's clock may be ahead."""
    count, unit = _in_one_unit(int(seconds))
    return f"{count} {unit} ago" if count >= 2 else "just now"


def _in_one_unit(seconds: int) -> tuple[int, str]:
    """An age in the largest unit that fits at least twice, or else in seconds."""
    for size, unit in ((86_400, "days"), (3600, "hours"), (60, "minutes")):
        if seconds >= 2 * size:
            return seconds // size, unit
    return seconds, "seconds"


def member_argument(name: str, member_id: int) -> str:
    """A member in an advised command: its quoted name, or its id if the name cannot be typed."""
    can_be_typed = name and printable(name) == name and not name.startswith("-")
    return shell(name) if can_be_typed else f"{member_id:x}"


def table(rows: Sequence[Sequence[str]]) -> list[str]:
    """Lines with aligned columns. Cells are never wrapped or truncated, since users copy them."""
    cells = [list(map(printable, row)) for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in cells]
