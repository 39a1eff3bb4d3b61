"""The variables with which an object store is reached, as a value, and the service's key file.

The store's library reads them only from the environment, so `lend` puts them there.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvshim.config.managed_files import CONNECTION_VARIABLE, credentials_for
from kvshim.config.service_variables import is_service_data_dir, service_setting, service_variables

type StoreCredentials = Mapping[str, str]
"""Keys and endpoints for any cloud, with the proxies and CAs of the connection."""

_CLOUD_PREFIXES: Final = ("AWS_", "AZURE_", "GOOGLE_")


def credentials_among(variables: Mapping[str, str]) -> StoreCredentials:
    return _named(variables, _CLOUD_PREFIXES) | connection_among(variables)


def connection_among(variables: Mapping[str, str]) -> dict[str, str]:
    return {name: text for name, text in variables.items() if CONNECTION_VARIABLE.fullmatch(name)}


def with_store(credentials: StoreCredentials, url: str, new: StoreCredentials) -> StoreCredentials:
    """With `new` in place of all that concerns this destination."""
    old = credentials_for(url, credentials)
    return {n: text for n, text in credentials.items() if n not in old} | credentials_for(url, new)


def with_service_credentials(
    given: StoreCredentials, data_dir: Path | None = None
) -> StoreCredentials:
    """Add the service's settings for each object store for which none are given.

    They are taken as a set, so its credentials go only to its endpoint. Its proxy and CAs are
    defaults, unless an object store is given. `data_dir` may be that of another node, which has
    other settings.
    """
    if data_dir is not None and not is_service_data_dir(data_dir):
        return given
    saved = service_variables()
    missing = tuple(prefix for prefix in _CLOUD_PREFIXES if not _named(given, (prefix,)))
    connection = connection_among(saved) if missing == _CLOUD_PREFIXES else {}
    return {**connection, **_named(saved, missing), **given}


def lend(credentials: StoreCredentials) -> None:
    """Let this process reach object stores with these, and with no others, until the next call."""
    for name in credentials_among(os.environ).keys() - credentials.keys():
        del os.environ[name]
    os.environ.update(credentials)


def _named(variables: Mapping[str, str], prefixes: tuple[str, ...]) -> dict[str, str]:
    return {name: text for name, text in variables.items() if name.startswith(prefixes)}


def service_key_files() -> list[Path]:
    """The service's key file, if this user may read it."""
    file = service_setting("backup-key-file")
    return [Path(file)] if file and os.access(file, os.R_OK) else []
