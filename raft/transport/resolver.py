"""Looks up host names, and keeps the last answer for when the name server fails.

asyncio uses the threads of its default executor for lookups. They are few, and the program waits
for them when it ends: a name server that does not answer occupies one for half a minute. Here each
name is looked up on a daemon thread of its own, which all callers share. Any thread.
"""

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Final

FRESH_SECONDS: Final = 0.1
"""Once a lookup has taken this long, callers get the previous answer."""

NAMES_MAX: Final = 256


class NameNotResolved(socket.gaierror):
    """A lookup has failed. `errno` is `EAI_AGAIN` if no name server has answered."""

    def __str__(self) -> str:
        return str(self.strerror)


@dataclass(slots=True)
class _Name:
    addresses: tuple[str, ...] = ()
    failure: OSError | ValueError | None = None
    asked_at: float | None = None
    """When the lookup that is under way began."""
    waiters: set[Callable[[], None]] = field(default_factory=set)


class Resolver:
    """Each use of a name starts a lookup, whose answer counts however late it comes."""

    def __init__(self) -> None:
        self._names: dict[str, _Name] = {}
        self._lock = threading.Lock()

    async def find(self, host: str, seconds: float) -> tuple[str, ...]:
        """The numeric addresses of a host, the best first. Waits `seconds` for a first answer.

        Raises `OSError`, mostly `NameNotResolved`, or `ValueError` for an invalid host name.
        """
        with suppress(OSError):  # raised for a name
            return _addresses(host, socket.AI_NUMERICHOST)
        loop, ended = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # the loop has ended
                loop.call_soon_threadsafe(ended.set)

        name, seconds = self._ask(host, wake, seconds)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await ended.wait()
        finally:
            with self._lock:
                name.waiters.discard(wake)
        return self._result(host, name)

    def find_blocking(self, host: str, seconds: float) -> tuple[str, ...]:
        """`find`, for a thread without an event loop."""
        with suppress(OSError):
            return _addresses(host, socket.AI_NUMERICHOST)
        ended = threading.Event()
        name, seconds = self._ask(host, ended.set, seconds)
        ended.wait(seconds)
        with self._lock:
            name.waiters.discard(ended.set)
        return self._result(host, name)

    def last_answer(self, host: str) -> tuple[str, ...]:
        """The addresses that a name last had. Starts no lookup."""
        return self._names.get(host, _Name()).addresses

    def is_pending(self, host: str) -> bool:
        """Is a lookup of the name under way?"""
        return self._names.get(host, _Name()).asked_at is not None

    def failure(self, host: str) -> NameNotResolved | None:
        """Why the latest lookup of a name has failed, if it has. Starts no lookup."""
        failure = self._names.get(host, _Name()).failure
        return failure if isinstance(failure, NameNotResolved) else None

    def _ask(self, host: str, wake: Callable[[], None], seconds: float) -> tuple[_Name, float]:
        """Start a lookup unless one is under way. Also returns how long to wait for `wake`."""
        with self._lock:
            name = self._names[host] = self._names.pop(host, _Name())  # now the newest
            if len(self._names) > NAMES_MAX:
                del self._names[next(iter(self._names))]
            if name.asked_at is None:
                try:
                    threading.Thread(
                        target=self._look_up, args=(host, name), name=f"resolve {host}", daemon=True
                    ).start()
                except RuntimeError as error:  # the system has no more threads
                    name.failure = OSError(str(error))
                    return name, 0.0
                name.asked_at = time.monotonic()
            name.waiters.add(wake)
            if name.addresses:
                seconds = max(0.0, name.asked_at + FRESH_SECONDS - time.monotonic())
            return name, seconds

    def _result(self, host: str, name: _Name) -> tuple[str, ...]:
        with self._lock:
            if name.addresses:
                return name.addresses
            name.failure = name.failure or _not_resolved(
                host, socket.gaierror(socket.EAI_AGAIN, "")
            )
            raise copy(name.failure)  # the original would collect tracebacks

    def _look_up(self, host: str, name: _Name) -> None:
        """Runs on a thread of its own."""
        addresses = name.addresses
        failure: OSError | ValueError | None = None
        try:
            addresses = _addresses(host)
        except socket.gaierror as error:
            failure = _not_resolved(host, error)
        except (OSError, ValueError) as error:
            failure = copy(error)
        with self._lock:
            name.addresses, name.failure, name.asked_at = addresses, failure, None
            while name.waiters:
                name.waiters.pop()()


PEER_NAMES: Final = Resolver()
"""For all connections to members. A starting node makes a new transport for each attempt, so a
lookup that outlasts one attempt must serve the next.
"""


def is_numeric(host: str) -> bool:
    """Is this an IP address rather than a name?"""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_name(host: str) -> bool:
    """Does it take a name server to find this host?"""
    return host not in ("", "localhost") and not is_numeric(host)


def _not_resolved(host: str, error: socket.gaierror) -> NameNotResolved:
    reason = "no answer from the name server" if error.errno == socket.EAI_AGAIN else error.strerror
    return NameNotResolved(error.errno, f"the DNS lookup of {host} failed: {reason}")


def _addresses(host: str, flags: int = 0) -> tuple[str, ...]:
    found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=flags)
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV  # keeps the zone of a link-local one
    return tuple(dict.fromkeys(socket.getnameinfo(each[4], numeric)[0] for each in found))


async def connect(resolver: Resolver, host: str, port: int, seconds: float) -> socket.socket:
    """`Resolver.find`, then `connect_to_any`; each has `seconds`."""
    sock, _ = await connect_to_any(await resolver.find(host, seconds), port, seconds)
    return sock


async def connect_to_any(
    hosts: Sequence[str], port: int, seconds: float
) -> tuple[socket.socket, str]:
    """A non-blocking socket to the first of these numeric addresses that accepts, and that address.

    `seconds` are for everything: a silent address does not use up the time of the next.
    Raises `OSError` of the last address tried.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + seconds
    failure = OSError("no address to connect to")
    for tried, host in enumerate(hosts):
        try:
            async with asyncio.timeout((deadline - loop.time()) / (len(hosts) - tried)):
                return await _connected(host, port), host
        except OSError as error:
            failure = error if str(error) else TimeoutError("no answer in time")
    raise failure


async def _connected(host: str, port: int) -> socket.socket:
    sock = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)  # noqa: FBT003 - the signature of socket
        await asyncio.get_running_loop().sock_connect(sock, (host, port))
    except BaseException:
        sock.close()
        raise
    return sock
