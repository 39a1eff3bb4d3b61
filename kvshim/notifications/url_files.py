"""Reads the files of --notify-file and --heartbeat-url-file. Any thread.

A URL is a credential, so errors name its line, and never quote it.
"""

from __future__ import annotations

import re
import stat
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.config.decoding import decoded

_FILE_BYTES_MAX: Final = 64 * 1024
_COMMENT: Final = re.compile(r"^\s*[#;].*|\s#.*")
_INVISIBLE: Final = re.compile("[\ufeff\u200b\x1a]")
_QUOTES: Final = "\"'“”‘’<>"


class UrlFileError(KvshimError):
    """A file of URLs cannot be used at all."""


def read_urls(path: Path) -> dict[str, int]:
    """Each URL and the number of its line. The worker checks them. Raises `UrlFileError`."""
    try:
        found = path.stat()
        if not stat.S_ISREG(found.st_mode) or found.st_size > _FILE_BYTES_MAX:
            raise UrlFileError(f"{path} is not a text file with one URL on each line")
        text = decoded(path.read_bytes())
    except PermissionError:
        raise UrlFileError(
            f"cannot read {path}: Permission denied (kvshim install-service lets the service"
            " read it)"
        ) from None
    except OSError as error:
        raise UrlFileError(f"cannot read {path}: {error.strerror}") from None
    except ValueError as error:
        raise UrlFileError(f"{path}: {error}") from None
    urls: dict[str, int] = {}
    for number, line in enumerate(_INVISIBLE.sub("", text).splitlines(), 1):
        if url := _COMMENT.sub("", line).strip().strip(_QUOTES):
            urls.setdefault(url, number)
    if not urls:
        raise UrlFileError(f"{path} contains no URL")
    return urls
