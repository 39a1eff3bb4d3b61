"""The interface between transports and applications that answer plain HTTP. Event loop only.

A transport makes an `Exchange` of each request, and an `Application` answers it. HTTP/1.1 and
HTTP/2 therefore get the same answers.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

HeaderList = Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class RequestLine:
    """A request without its body; `headers` has the first value of each lower-case name."""

    method: str
    target: str
    headers: Mapping[str, str] = field(default_factory=dict)
    peer: str = ""
    is_secure: bool = False
    common_name: str = ""
    """In the client's verified certificate; empty without one."""


class ClientGone(Exception):
    """The client has left or violated the protocol: no answer can be sent."""


class Exchange(ABC):
    """One request and its response. Every method may raise ClientGone."""

    request: RequestLine
    has_begun = False
    """Whether the response's headers are sent."""
    extra_headers: HeaderList = ()
    """Added to every response to this request."""

    @abstractmethod
    async def receive(self) -> bytes:
        """The next bytes of the body; empty once it has ended."""

    @abstractmethod
    async def begin(self, status: int, headers: HeaderList) -> None:
        """Send the response's headers; without `Content-Length` the body ends with the exchange."""

    @abstractmethod
    async def send(self, data: bytes) -> None:
        """Send some bytes of the body; waits while the client does not read them."""

    @abstractmethod
    async def gone(self) -> None:
        """Return when the client has left. Only noticed once the request's body has ended."""


class Application(Protocol):
    """Answers plain HTTP requests. It has to begin and finish every response."""

    async def answer(self, exchange: Exchange) -> None:
        """Answer one request; raises only ClientGone and cancellation."""


class HttpFront(Application, Protocol):
    """The application of the client port, which serves HTTP/1.1 by itself."""

    def take_over(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve an open connection, whose first bytes are `data`, over HTTP/1.1."""

    def disconnect_clients(self) -> None:
        """Close the open HTTP/1.1 connections; clients may connect again."""

    async def stop(self, grace_seconds: float) -> None:
        """Let requests finish within the grace period, then close all connections."""
