"""Listening sockets for the URLs of the flags. Blocking, used at start."""

import errno
import socket
from collections.abc import Sequence
from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.config.url import Url
from raft.transport.sockets import listen_tcp, listen_unix


def listen(url: Url, *, among: Sequence[Url] = (), reuse_port: bool = False) -> socket.socket:
    """A non-blocking listening socket on `url`; StartupError says why there is none.

    `among` are all URLs that this process listens on, including `url`.
    """
    try:
        if url.is_unix:
            return listen_unix(url.host)
        elsewhere = [(other.host, other.port) for other in among if other != url]
        return listen_tcp(url.host, url.port, reuse_port=reuse_port, elsewhere=elsewhere)
    except (OSError, OverflowError) as error:
        raise StartupError(_failure_text(url, error)) from error


def check_free(url: Url, *, reuse_port: bool = False) -> None:
    """Raise StartupError if nothing can listen on `url`; leaves no socket behind.

    For transports that open their own sockets and report failures badly.
    """
    listen(url, reuse_port=reuse_port).close()
    remove_socket(url)


def remove_socket(url: Url) -> None:
    """Remove the file of a Unix socket."""
    if url.is_unix:
        Path(url.host).unlink(missing_ok=True)


def _failure_text(url: Url, error: Exception) -> str:
    number = error.errno if isinstance(error, OSError) else None
    match number:
        case errno.EADDRINUSE:
            return f"cannot listen on {url}: the address is already in use by another process"
        case errno.EACCES:
            return f"cannot listen on {url}: permission denied"
        case errno.EADDRNOTAVAIL:
            return f"cannot listen on {url}: the address is not assigned to this machine"
        case _:
            reason = error.strerror if isinstance(error, OSError) else None
            return f"cannot listen on {url}: {reason or error}"
