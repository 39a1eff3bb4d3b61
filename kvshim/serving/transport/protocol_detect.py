"""Detects whether a connection speaks HTTP/1.1 or HTTP/2. Event loop only.

A client of HTTP/2 begins with a preface that no request of HTTP/1.1 resembles. Where TLS has agreed
on a protocol by ALPN, that decides and no byte is looked at. The detector then hands the connection
over to its protocol and plays no further part.
"""

import asyncio
from collections.abc import Callable
from typing import cast

from kvshim.serving.transport.http2.wire import PREFACE

TakeOver = Callable[[asyncio.Transport, bytes], None]
"""Takes over a connection and the bytes that have already come."""


class ProtocolDetector(asyncio.Protocol):
    """Waits a limited time for the first bytes, then hands the connection over."""

    def __init__(
        self,
        http2: TakeOver,
        http1: TakeOver,
        detecting: set[ProtocolDetector],
        seconds_max: float,
    ) -> None:
        self._http2 = http2
        self._http1 = http1
        self._detecting = detecting
        self._seconds_max = seconds_max
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)
        self._transport = transport
        self._detecting.add(self)
        secured = transport.get_extra_info("ssl_object")
        match secured.selected_alpn_protocol() if secured is not None else None:
            case "h2":
                self._hand_over(self._http2)
            case "http/1.1":
                self._hand_over(self._http1)
            case _:
                loop = asyncio.get_running_loop()
                self._timer = loop.call_later(self._seconds_max, self.abort)

    def data_received(self, data: bytes) -> None:
        self._data += data
        if self._data.startswith(PREFACE):
            self._hand_over(self._http2)
        elif not PREFACE.startswith(self._data):
            self._hand_over(self._http1)

    def connection_lost(self, _error: Exception | None) -> None:
        self._forget()
        self._transport = None

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _hand_over(self, take_over: TakeOver) -> None:
        transport, self._transport = self._transport, None
        self._forget()
        if transport is not None:
            take_over(transport, self._data)

    def _forget(self) -> None:
        self._detecting.discard(self)
        if self._timer is not None:
            self._timer.cancel()
