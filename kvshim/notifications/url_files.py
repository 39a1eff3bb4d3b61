"""Reads the files of --notify-file and --heartbeat-url-file. Any thread.

A URL is a credential, so errors name its line, and never quote it.
"""

import re
import stat
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from raft.text_files import QUOTES, read_text

_URLS_MAX: Final = 1000
"""More lines are another kind of file, and each would become an error of its own."""
_COMMENT: Final = re.compile(r"^\s*[#;].*|\s#.*")
_INVISIBLE: Final = re.compile("[\ufeff\u200b\x1a]")


class UrlFileError(KvshimError):
    """A file of URLs cannot be used at all."""


def read_urls(path: Path) -> dict[str, int]:
    """Each URL and the number of its line. The worker checks them. Raises `UrlFileError`."""
    wrong_kind = f"{path} is not a text file with one URL on each line"
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # it is read again for each message
            raise UrlFileError(wrong_kind)
        text = read_text(path)
    except PermissionError:
        raise UrlFileError(
            f"cannot read {path}: Permission denied (kvshim install-service lets the service"
            " read it)"
        ) from None
    except OSError as error:
        raise UrlFileError(f"cannot read {path}: {error.strerror}") from None
    urls: dict[str, int] = {}
    for number, line in enumerate(_INVISIBLE.sub("", text).splitlines(), 1):
        if url := _COMMENT.sub("", line).strip().strip(f"{QUOTES}<>"):
            urls.setdefault(url, number)
        if len(urls) > _URLS_MAX:
            raise UrlFileError(wrong_kind)
    if not urls:
        raise UrlFileError(f"{path} contains no URL")
    return urls
