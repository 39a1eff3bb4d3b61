"""Builds the settings of a front end's database. Reads `--datastore-endpoint-file`.

Errors never repeat the URL, since it may hold a password.
"""

import re

from kvshim.config.datastore_url import (
    SCHEMA_DEFAULT,
    check_datastore_url,
    check_public_url,
    with_parameter,
)
from kvshim.config.errors import ConfigError
from kvshim.config.normalize import expand_path
from kvshim.config.settings import Settings, SettingSource
from pglog import url_file


def build_endpoint(settings: Settings) -> str:
    """The address for `pglog`; empty for a member with its own log. Raises `ConfigError`."""
    if not settings.text("datastore-endpoint-file"):
        return checked_endpoint(settings)
    if settings.text("datastore-endpoint"):
        raise ConfigError(
            f"{settings.spelled('datastore-endpoint')} and"
            f" {settings.spelled('datastore-endpoint-file')} are both set: remove one of them"
        )
    return _from_file(settings)


def checked_endpoint(settings: Settings) -> str:
    """The value of `--datastore-endpoint`. Raises `ConfigError`, also for a secret in argv."""
    url = settings.text("datastore-endpoint")
    try:
        if url and settings.sources["datastore-endpoint"] is SettingSource.FLAG:
            check_public_url(
                url,
                "--datastore-endpoint-file, KVSHIM_DATASTORE_ENDPOINT, PGPASSFILE or PGPASSWORD",
            )
        elif url:
            check_datastore_url(url)
    except ValueError as reason:
        spelled = settings.spelled("datastore-endpoint")
        raise ConfigError(f"invalid value for {spelled}: {reason}") from None
    return url


def _from_file(settings: Settings) -> str:
    name = "datastore-endpoint-file"
    spelled = settings.spelled(name)
    if "://" in settings.text(name):
        raise ConfigError(f"{spelled} is a URL: give the path of a file that holds the URL")
    path = expand_path(settings.text(name))
    try:
        url = url_file.read_url(path)
        check_datastore_url(url)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"cannot read a URL from {path} ({spelled}): {reason}") from None
    return with_parameter(url, url_file.PARAMETER, str(path.absolute()))


def build_accept_server(settings: Settings) -> str:
    """The id of a server to accept although a newer timeline was seen. Raises `ConfigError`."""
    name = "datastore-accept-server"
    if not re.fullmatch("([0-9a-f]{8})?", settings.text(name)):
        raise ConfigError(
            f"invalid value for {settings.spelled(name)}: copy the id of 8 hex digits from the"
            " error that refuses the server"
        )
    return settings.text(name)


def build_schema(settings: Settings) -> str:
    """The schema of the log's tables. Raises `ConfigError`."""
    schema, spelled = settings.text("datastore-schema"), settings.spelled("datastore-schema")
    if schema == SCHEMA_DEFAULT:
        return schema
    if not settings.text("datastore-endpoint") and not settings.text("datastore-endpoint-file"):
        raise ConfigError(
            f"{spelled} is set without a database: add --datastore-endpoint or"
            " --datastore-endpoint-file"
        )
    try:
        check_schema(schema)
    except ValueError as reason:
        raise ConfigError(f"invalid value for {spelled}: {reason}") from None
    return schema


def check_schema(name: str) -> None:
    """Raise ValueError if `pglog` would refuse the name."""
    from pglog.schema import checked_name  # loads `raft`, which most commands do not need
    from raft.interface import LogError

    try:
        checked_name(name)
    except LogError as error:
        raise ValueError(str(error)) from None
