"""A backup destination as users name it, such as the value of `--backup-to`."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.config.normalize import expand_path

_OBJECT_STORES: Final = ("s3://", "gs://", "az://")

CLOUD_FILES: Final = (
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
)
"""The variables that name a file with the credentials for an object store."""

SECRETS: Final = re.compile(r"//(?:[^/@]*:.*|[^/@]*)@")
"""A user name in a URL, with or without a password, which may contain a slash."""


@dataclass(frozen=True, slots=True)
class BackupUrl:
    """A bucket's URL, a `file://` URL or a path. It may be invalid: see `check_backup_url`."""

    text: str

    @property
    def is_object_store(self) -> bool:
        return self.text.startswith(_OBJECT_STORES)

    @property
    def written_path(self) -> Path:
        """The path as it is written, for another user or machine. Not absolute for a bucket."""
        return Path(self.text.removeprefix("file://"))

    @property
    def path(self) -> Path:
        """The path with `~` expanded. Raises `ConfigError`."""
        return expand_path(str(self.written_path))

    @property
    def folder(self) -> Path | None:
        """`path`, or None for any URL but `file://`."""
        scheme, separator, _ = self.text.partition("://")
        return None if separator and scheme != "file" else self.path


def check_backup_url(url: str) -> None:
    """Raise ValueError with the reason if the URL is not a valid destination."""
    scheme, separator, rest = url.partition("://")
    if not separator:
        if not url or ":" in url.partition("/")[0]:  # a mistyped URL, or host:path
            raise ValueError("expected a directory, or a URL such as s3://BUCKET/PATH")
    elif scheme == "file":
        if not rest.startswith("/"):
            raise ValueError("use file:///PATH, or just the path")
    elif not url.startswith(_OBJECT_STORES):
        raise ValueError("unsupported scheme: use s3://, gs://, az://, file:// or a directory")
    elif SECRETS.search(url):
        raise ValueError("the URL contains credentials: pass them in environment variables")
    elif "?" in url:
        raise ValueError(
            "query parameters are not supported: pass credentials in environment variables"
        )
    elif not rest or rest.startswith("/"):
        raise ValueError("the bucket name is missing")


def absolute_destination(url: str) -> str:
    """A relative directory as an absolute one, since commands and other nodes are given it too."""
    is_relative = url and not url.startswith(("/", "~")) and ":" not in url.partition("/")[0]
    return str(Path(url).absolute()) if is_relative else url
