"""Reads the URL of the database from a file, such as a mounted Kubernetes Secret. Blocks."""

import codecs
from pathlib import Path
from typing import Final

from raft.paths import read_settings

PARAMETER: Final = "kvshim_url_file"
"""As the last parameter of a URL, it names a file that has the current user and password."""

_QUOTES: Final = ('""', "''", "\u201c\u201d", "\u2018\u2019")


def read_url(path: Path) -> str:
    """Return the file's one line, without quotes. Empty lines and comments are skipped.

    Raises `OSError`, and `ValueError` with a reason that never quotes the content.
    """
    data = read_settings(path)
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError("the file is not UTF-8 text: save it as UTF-8") from None
    lines = [line for line in map(str.strip, text.splitlines()) if line and line[0] != "#"]
    if not lines:
        raise ValueError("the file is empty: write the database URL into it")
    if len(lines) > 1:
        raise ValueError("the file has more than one line: keep only the URL")
    (url,) = lines
    return url[1:-1].strip() if url[0] + url[-1] in _QUOTES else url
