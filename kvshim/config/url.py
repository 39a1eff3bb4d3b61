"""Parses the URLs in flags: scheme, host and port, or the path of a Unix socket.

Pure functions. Host names are never looked up. Rules and their order are etcd's
(`client/pkg/types`, `embed`): http and https need `host:port` and no path, and addresses to bind
must be IP addresses or `localhost`.
"""

import ipaddress
import re
from dataclasses import dataclass
from enum import StrEnum
from urllib.parse import urlsplit

ANYWHERE = "0.0.0.0"

_NO_HOST = re.compile(r"[\x00-\x20\x7f\\^`{|}]|^[^:]*%")
"""What Go's `net/url` rejects in host names. An IPv6 address may have a zone after a %."""


class Scheme(StrEnum):
    HTTP = "http"
    HTTPS = "https"
    UNIX = "unix"
    UNIXS = "unixs"


@dataclass(frozen=True, slots=True)
class Url:
    """One address. For `unix` and `unixs`, `host` is the path of the socket and `port` is 0."""

    scheme: Scheme
    host: str
    port: int

    @property
    def tls(self) -> bool:
        return self.scheme in (Scheme.HTTPS, Scheme.UNIXS)

    @property
    def is_unix(self) -> bool:
        return self.scheme in (Scheme.UNIX, Scheme.UNIXS)

    @property
    def is_local(self) -> bool:
        """Can only this machine reach it?"""
        return self.is_unix or _is_loopback(self.host)

    @property
    def address(self) -> str:
        """`host:port`, with brackets around IPv6 addresses, or the path of the socket."""
        if self.is_unix:
            return self.host
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    def __str__(self) -> str:
        return f"{self.scheme}://{self.address}"


def is_local(address: str) -> bool:
    """Can only this machine reach HOST:PORT?"""
    return _is_loopback(address.rpartition(":")[0].strip("[]"))


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def parse_url(text: str) -> Url:
    """Parse one URL. Raises ValueError with the reason, without the flag's name."""
    text = text.strip()
    scheme_text, separator, rest = text.partition(":")
    try:
        scheme = Scheme(scheme_text.lower())
    except ValueError:
        scheme = None
    if not separator or scheme is None:
        raise ValueError(f"URL scheme must be http, https, unix, or unixs: {text}")
    if scheme in (Scheme.UNIX, Scheme.UNIXS):
        path = rest.removeprefix("//")
        if not path:
            raise ValueError(f"URL has no socket path: {text}")
        return Url(scheme, path, 0)
    return _parse_tcp(scheme, text)


def _parse_tcp(scheme: Scheme, text: str) -> Url:
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:
        raise ValueError(f"{str(error).lower()}: {text}") from None
    if _NO_HOST.search(parts.hostname or ""):
        raise ValueError(f"URL has an invalid character in its host name: {text}")
    if port is None:
        raise ValueError(f'URL address does not have the form "host:port": {text}')
    if parts.path:
        raise ValueError(f"URL must not contain a path: {text}")
    return Url(scheme, parts.hostname or "", port)


def parse_urls(text: str) -> tuple[Url, ...]:
    """Parse a comma-separated list. The result is sorted and has no duplicates, as in etcd."""
    return tuple(sorted({parse_url(item) for item in text.split(",")}, key=str))


def bind_problem(url: Url) -> str | None:
    """Why a server cannot listen on this address, or None. etcd binds no host names."""
    if url.is_unix or url.host == "localhost":
        return None
    try:
        ipaddress.ip_address(url.host)
    except ValueError:
        return f"expected IP in URL for binding ({url})"
    return None
