"""Checks the URL of the database, hides its secrets, and adds kvshim's own parameters. Pure.

The URL is split as libpq splits it. One that libpq would misread is refused, because libpq's errors
would then show parts of the password as a host, a port or a database.
"""

import re
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

SCHEMES: Final = ("postgresql://", "postgres://")

SCHEMA_DEFAULT: Final = "kvshim"

HIDDEN: Final = "***"

_SCHEMA_PARAMETER: Final = "kvshim_schema"
"""Carries the schema in the address of a move."""

_OTHER_SECRETS: Final = (
    "sslpassword",
    "oauth_client_secret",
    "scram_client_key",
    "scram_server_key",
)
"""libpq's secrets that have no environment variable."""

_PARTS: Final = re.compile(
    r"(?P<scheme>\w+://)(?:(?P<credentials>[^/@]*)@)?(?P<hosts>[^/?]*)(?P<path>[^?]*)"
    r"(?:\?(?P<query>.*))?",
    re.DOTALL,
)
_HOST: Final = re.compile(r"(\[[^\]@]*\]|[^:@]*)(:\d*)?")
_PARAMETER: Final = re.compile(r"[\w%]+=.*", re.DOTALL)
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9a-fA-F]{2})")


class _Parts(NamedTuple):
    scheme: str
    credentials: str
    hosts: str
    path: str
    query: str

    @property
    def parameters(self) -> list[str]:
        return list(filter(None, self.query.split("&")))

    @property
    def secret(self) -> str:
        """The name of the first secret in the URL; empty if it has none."""
        if ":" in self.credentials:
            return "password"
        names = (unquote(each.partition("=")[0]).lower() for each in self.parameters)
        return next((name for name in names if name in ("password", *_OTHER_SECRETS)), "")


def check_datastore_url(url: str) -> None:
    """Raise ValueError if the URL cannot be used. The reason repeats nothing of the URL."""
    _split(url)


def check_public_url(url: str, instead: str) -> None:
    """Like `check_datastore_url`, for a URL that others can read, which may hold no secret.

    `instead` says where a password belongs.
    """
    secret = _split(url).secret
    if secret == "password":
        raise ValueError(f"it contains a password, which others could read: use {instead}")
    if secret:
        raise ValueError(
            f"it contains {secret}: put that in a PostgreSQL service file, and set PGSERVICE"
        )


def without_secrets(url: str) -> str:
    """The URL for a log. If it has a secret, all parameters are hidden: they may contain it."""
    try:
        parts = _split(url)
    except ValueError:
        return HIDDEN if url else ""
    if not parts.secret:
        return url
    user, has_password, _ = parts.credentials.partition(":")
    credentials = f"{user}:{HIDDEN}@" if has_password else user and f"{user}@"
    return f"{parts.scheme}{credentials}{parts.hosts}{parts.path}{parts.query and '?' + HIDDEN}"


def with_parameter(url: str, name: str, value: str) -> str:
    """The checked URL with one more parameter at its end."""
    start = f"{url.removesuffix('&')}&" if _split(url).query else f"{url.removesuffix('?')}?"
    return f"{start}{name}={quote(value, safe='')}"


def with_schema(url: str, schema: str) -> str:
    """The address of a move, which the Raft log and `member.json` hold."""
    return url if schema == SCHEMA_DEFAULT else with_parameter(url, _SCHEMA_PARAMETER, schema)


def split_schema(address: str) -> tuple[str, str]:
    """The URL and the schema that `with_schema` has joined."""
    found = re.fullmatch(rf"(.*)[?&]{_SCHEMA_PARAMETER}=(\w+)", address, re.DOTALL)
    return (found[1], found[2]) if found else (address, SCHEMA_DEFAULT)


def _split(url: str) -> _Parts:
    found = _PARTS.fullmatch(url) if url.startswith(SCHEMES) else None
    if found is None:
        raise ValueError("it does not begin with postgresql://")
    parts = _Parts(*found.groups(""))
    is_clear = (
        all(map(_HOST.fullmatch, parts.hosts.split(",")))
        and all(map(_PARAMETER.fullmatch, parts.parameters))
        and not _BAD_ESCAPE.search(url)
        and not re.search(r"\?\w+=", parts.credentials)  # host?user=a@b
        # The password may continue past the first separator: user:12/34@host, user:p@ss/word@host
        and not ("@" in (parts.path or parts.query) and ":" in (parts.credentials or parts.hosts))
    )
    if not is_clear:
        raise ValueError(
            "it is not of the form postgresql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE: inside"
            " these parts, write @ as %40, / as %2F, ? as %3F, & as %26 and % as %25"
        )
    return parts
