"""Strips the quotes, white space and comments that tools leave around values.

`docker --env-file` and argument lists in manifests keep quotes. Web pages and word processors turn
them into curly quotes. Files from Windows have carriage returns and perhaps a byte order mark. No
shell expands `--data-dir=~/kv`. Such a value, taken literally, would name a new, empty data
directory. The file system is read only to see whether the literal path is in use, since older
versions used it.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvshim.config.errors import ConfigError
from raft.paths import exists
from raft.text_files import is_quoted, unquoted

CONFIG_FILE_VARIABLE: Final = "ETCD_CONFIG_FILE"

_BYTE_ORDER_MARK: Final = "\ufeff"
_COMMENT: Final = re.compile(r"\s#")
_UNDECODABLE: Final = re.compile("[\udc80-\udcff]")
"""How Python represents undecodable bytes in arguments and variables."""


def normalize_value(text: str) -> str:
    """The value without surrounding white space and one pair of quotes."""
    return unquoted(text.strip(_BYTE_ORDER_MARK))


def normalize_variable(text: str) -> str:
    """The value of a variable, also without a comment at the end.

    docker and systemd recognize comments only on lines of their own.
    """
    text = text.strip(_BYTE_ORDER_MARK).strip()
    return normalize_value(text if is_quoted(text) else _COMMENT.split(text, maxsplit=1)[0])


def check_utf8(text: str) -> None:
    """Raise ValueError for bytes in another encoding, which could not be stored or shown."""
    if _UNDECODABLE.search(text):
        raise ValueError("it is not valid UTF-8")


def normalize_names(environ: Mapping[str, str]) -> Mapping[str, str]:
    """The environment without the byte order mark that its first name may have."""
    return {name.lstrip(_BYTE_ORDER_MARK): text for name, text in environ.items()}


def expand_path(text: str) -> Path:
    """Expand ~ in a path, unless a file with the literal name exists. Raises `ConfigError`."""
    if not text.startswith("~") and not _UNDECODABLE.search(text):
        return Path(text)  # untouched, since it may be on a share that hangs
    return Path(text) if os.path.exists(text) else _from_home(text)


def _from_home(text: str) -> Path:
    try:
        check_utf8(text)
        return Path(text).expanduser()
    except ValueError as reason:
        raise ConfigError(f"the path {text!a} cannot be used: {reason}") from None
    except RuntimeError:
        raise ConfigError(
            f"cannot expand the home directory in {text}: use an absolute path"
        ) from None


def resolve_data_dir(spelled: str, given: str, value: str = "") -> Path:
    """The data directory for the setting `given`, whose cleaned value is `value`.

    A directory that an older version created under the literal name stays in use. Raises
    `ConfigError` if both exist.
    """
    literal, meant = Path(given), _from_home(value or normalize_variable(given))
    if literal == meant or not _holds_data(literal):
        return meant
    if _holds_data(meant):
        raise ConfigError(
            f"{spelled} is {given!r}, and both {meant} and a directory with that literal name"
            " contain data: rename the one that you do not want to use"
        )
    return literal


def _holds_data(path: Path) -> bool:
    return exists(path / "raft.db")
