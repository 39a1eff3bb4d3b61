"""Finds the address by which other machines reach this one."""

import errno
import socket
from contextlib import suppress
from typing import Final

_REMOTE_HOSTS: Final = ("192.0.2.1", "2001:db8::1")
"""Documentation addresses (RFC 5737 and 3849), used only to look up the default routes."""

_DISCARD_PORT: Final = 9


def own_host() -> str:
    """The local address by which this machine reaches others. Nothing is sent."""
    hosts = filter(None, map(source_host, _REMOTE_HOSTS))
    return next((host for host in hosts if not host.startswith("fe80:")), "127.0.0.1")


def source_host(remote: str) -> str | None:
    """The local address of the route to a numeric address; None without one. Nothing is sent."""
    try:
        with _probe(remote) as probe:
            probe.connect((remote, _DISCARD_PORT))
            return str(probe.getsockname()[0])
    except OSError:
        return None


def is_own_host(host: str) -> bool:
    """Is the address, or one that the name resolves to, this machine's? A name may block.

    Sends nothing to the host. A bind alone would accept any address with `ip_nonlocal_bind`,
    which is common beside keepalived.
    """
    with suppress(OSError, UnicodeError):  # a proxy may know the name
        found = socket.getaddrinfo(host, _DISCARD_PORT, type=socket.SOCK_DGRAM)
        for family, kind, _, _, address in found:
            with suppress(OSError), socket.socket(family, kind) as probe:
                if family == socket.AF_INET:  # IPv6 prefers the same address by itself
                    probe.bind((address[0], 0))
                probe.connect(address)
                if probe.getsockname()[0] == probe.getpeername()[0]:
                    return True
    return False


def can_listen_at(host: str) -> bool:
    """Could this machine listen at the address, or at what the name resolves to? May block."""
    return _bind_error(host) is None


def is_gone(host: str) -> bool:
    """Does this machine lack the address? Not if it only lacks descriptors. A name may block."""
    error = _bind_error(host)
    if error is None:
        return False
    return error.errno == errno.EADDRNOTAVAIL or isinstance(error, socket.gaierror)


def _bind_error(host: str) -> OSError | None:
    try:
        with _probe(host) as probe:
            probe.bind((host, 0))
    except OSError as error:
        return error
    return None


def _probe(host: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM)
