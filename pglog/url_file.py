"""Reads the URL of the database from a file, such as a mounted Kubernetes Secret. Blocks."""

from pathlib import Path
from typing import Final

from raft.text_files import read_text, unquoted

PARAMETER: Final = "kvshim_url_file"
"""As the last parameter of a URL, it names a file that has the current user and password."""


def read_url(path: Path) -> str:
    """Return the file's one line, without quotes. Empty lines and comments are skipped.

    Raises `OSError`, and `ValueError` with a reason that never quotes the content.
    """
    stripped = map(str.strip, read_text(path).splitlines())
    lines = [line for line in stripped if line and line[0] != "#"]
    if not lines:
        raise ValueError("the file is empty: write the database URL into it")
    if len(lines) > 1:
        raise ValueError("the file has more than one line: keep only the URL")
    return unquoted(lines[0])
