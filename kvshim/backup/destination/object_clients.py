"""The clients of the object store library, and their timeouts."""

import errno
import os
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from obstore.store import ObjectStore as _Store
from obstore.store import from_url

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.object_settings import (
    CLOUDS,
    client_of,
    config_of,
    has_identity,
    remove_bucket_from_endpoint,
    tidy,
)
from kvshim.config.backup_url import CLOUD_FILES
from raft.paths import is_dir, read_settings

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig


@dataclass(frozen=True, slots=True)
class RequestTimes:
    """Timeouts of one request including its retries, in seconds."""

    small: float = 30.0
    part: float = 180.0
    """For one part of a large file: a 1 Mbit/s link needs this long."""
    connect: float = 12.0
    """Includes the lookup, in which each dead name server costs 5 s."""

    def client(self, seconds: float) -> ClientConfig:
        """obstore's client options. One attempt gets two thirds of the time, so one retry fits."""
        return {
            "timeout": timedelta(seconds=seconds * 2 / 3),
            "connect_timeout": timedelta(seconds=min(self.connect, seconds / 2)),
        }

    def retries(self, seconds: float) -> RetryConfig:
        """obstore's retry options. No retry begins after a third of the time."""
        return {"max_retries": 8, "retry_timeout": timedelta(seconds=seconds / 3)}


LIMITS: Final = RequestTimes()

_GCLOUD_LOGIN: Final = "~/.config/gcloud/application_default_credentials.json"


def client_files() -> list[Path]:
    """The files and folders that the environment names, and that creating a client may read."""
    variables = (*CLOUD_FILES, "AWS_CA_BUNDLE", "SSL_CERT_FILE")
    folders = os.environ.get("SSL_CERT_DIR", "").split(os.pathsep)
    return [Path(path) for path in (*map(os.environ.get, variables), *folders) if path]


def _read_client_files(url: str) -> None:
    """The library reads with the interpreter's lock. If a file hangs, let it hang here instead."""
    paths = client_files()
    if url.startswith("gs:") and not has_identity(os.environ, CLOUDS["gs"]):
        paths.append(Path(os.path.expanduser(_GCLOUD_LOGIN)))
    for path in paths:
        try:
            for file in path.iterdir() if is_dir(path) else [path]:
                if os.path.isfile(file) or file.is_char_device():  # a pipe can be read only once
                    read_settings(file)
        except OSError as error:  # the library reports the other errors, if it needs the file
            if error.errno == errno.EFBIG and not os.path.isdir(path):
                raise DestinationError(f"cannot read {path}: {error.strerror}") from None


class Clients:
    """obstore's clients for one URL. Their settings are fixed, so each use needs its own.

    Creating one takes about 15 ms, to read the trusted certificates. A node needs only `small`.
    """

    def __init__(self, url: str, limits: RequestTimes) -> None:
        cloud = CLOUDS[url.partition(":")[0]]
        tidy(os.environ, cloud)
        remove_bucket_from_endpoint(os.environ, url)
        self._url = url
        self._limits = limits
        self._options: dict[str, Any] = client_of(os.environ, cloud)
        self._config = config_of(os.environ, cloud)
        self._checksums: dict[str, str] = {}
        self.small = self._create(limits.small)

    @cached_property
    def large(self) -> _Store:
        return self._create(self._limits.part, None, **self._checksums)

    @cached_property
    def download(self) -> _Store:
        """A download may take hours, so the caller applies a timeout to each chunk."""
        return self._create(self._limits.small, {"timeout": timedelta(days=7)})

    @cached_property
    def single_delete(self) -> _Store:
        return self._create(self._limits.small, disable_bulk_delete="true")

    def add_checksums(self) -> None:
        """Not the default, because servers that do not know these headers may refuse them."""
        self._checksums = {"checksum_algorithm": "SHA256"}
        self.small = self._create(self._limits.small, None, **self._checksums)
        vars(self).pop("large", None)

    def _create(self, seconds: float, options: ClientConfig | None = None, **s3: str) -> _Store:
        _read_client_files(self._url)
        config: Any = self._config | (s3 if self._url.startswith("s3:") else {})
        client: Any = {**self._options, **self._limits.client(seconds), **(options or {})}
        retries = self._limits.retries(seconds)
        return from_url(
            self._url, config=config or None, client_options=client, retry_config=retries
        )
