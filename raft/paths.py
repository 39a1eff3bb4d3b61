"""Tests that tell a missing file from an unreachable one, and the reader of settings. Any thread.

`Path.exists` and its relatives return False after any error, so a failing disk or a forbidden
directory would look empty. These functions raise `OSError` then.
"""

import errno
import stat
from pathlib import Path
from typing import Final

_MISSING: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)

SETTINGS_BYTES_MAX: Final = 16 << 20


def read_settings(path: Path) -> bytes:
    """The whole of a file or pipe of settings, keys, certificates or tokens.

    Raises `OSError`, with EFBIG if it is too large to be one, as a database or /dev/zero is.
    """
    with path.open("rb") as file:
        data = file.read(SETTINGS_BYTES_MAX + 1)
    if len(data) > SETTINGS_BYTES_MAX:
        reason = "it is larger than 16 MiB, the limit for settings, keys and tokens"
        raise OSError(errno.EFBIG, reason, str(path))
    return data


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
