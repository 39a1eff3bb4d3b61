"""Tests for files that tell a missing one from one that cannot be reached. Any thread.

Since Python 3.14, `Path.exists` and its relatives return False after any error, so a failing disk
or a forbidden directory would look empty. These functions raise `OSError` then, on every Python.
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path
from typing import Final

_MISSING: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    mode = _mode(path)
    return mode is not None and stat.S_ISDIR(mode)


def is_file(path: Path) -> bool:
    mode = _mode(path)
    return mode is not None and stat.S_ISREG(mode)


def _mode(path: Path) -> int | None:
    """The mode of what `path` leads to, or None if that is nothing."""
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
