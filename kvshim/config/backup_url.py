"""Checks the value of `--backup-to`. Reads only the working directory."""

import re
from pathlib import Path
from typing import Final

OBJECT_STORES: Final = ("s3://", "gs://", "az://")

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


def check_backup_url(url: str) -> None:
    """Raise ValueError with the reason if the URL is not a valid destination."""
    scheme, separator, rest = url.partition("://")
    if not separator:
        if not url or ":" in url.partition("/")[0]:  # a mistyped URL, or host:path
            raise ValueError("expected a directory, or a URL such as s3://BUCKET/PATH")
    elif scheme == "file":
        if not rest.startswith("/"):
            raise ValueError("use file:///PATH, or just the path")
    elif not url.startswith(OBJECT_STORES):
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
