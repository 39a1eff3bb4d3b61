"""One HTTP/1.1 connection: h11 for the protocol, asyncio streams for the bytes. Event loop only.

Every step has a limit of time or size, because these ports are open to probes, scrapers and anyone
who finds them: a client that is slow or silent, or sends too much, is disconnected.
"""

import asyncio
import contextlib
from http import HTTPStatus

import h11

from kvshim.limits import Limit, LimitHits
from kvshim.serving.http.exchange import READ_BYTES, Http1Exchange
from kvshim.serving.http.limits import HttpLimits
from kvshim.serving.http.routes import error_text, reply
from kvshim.serving.transport.http2.protocol import peer_name
from kvshim.serving.transport.http_exchange import Application, ClientGone, RequestLine
from kvshim.serving.transport.tls.client_certs import connection_name
from raft.aio.tracebacks import drop_tracebacks

UNWANTED_BYTES_MAX = 256 * 1024
UNWANTED_SECONDS_MAX = 1.0
"""How much of an unwanted body is read, and for how long: closing at once could lose the answer,
and reading all of it would cost too much."""


class HttpConnection:
    """Serves requests one after the other until one side ends the connection."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        application: Application,
        limits: HttpLimits,
        hits: LimitHits,
    ) -> None:
        self._hits = hits
        self._reader = reader
        self._writer = writer
        self._application = application
        self._limits = limits
        self._peer = peer_name(writer.get_extra_info("peername"))
        self._secured = writer.get_extra_info("ssl_object")
        self._is_secure = self._secured is not None
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.header_bytes_max)

    async def serve(self) -> None:
        """Return when the connection can be closed; raises nothing but cancellation."""
        try:
            while await self._serve_one() and await self._next_begins():
                pass
        except (OSError, h11.LocalProtocolError, ClientGone) as error:
            drop_tracebacks(error)

    async def _serve_one(self) -> bool:
        """Serve one request; True if another may follow."""
        try:
            async with asyncio.timeout(self._limits.request_seconds_max):
                request = await self._receive_head()
        except h11.RemoteProtocolError as error:
            drop_tracebacks(error)
            if error.error_status_hint == HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                self._hits.hit(Limit.HEADER_BYTES, self._peer)
            await self._refuse(self._exchange(RequestLine("", "")), error.error_status_hint)
            return False
        if request is None:
            return False
        exchange = self._exchange(request)
        try:
            await self._application.answer(exchange)
        except ClientGone as error:
            drop_tracebacks(error)
            if exchange.error_status is not None:
                await self._refuse(exchange, exchange.error_status)
            return False
        await exchange.finish()
        await self._discard_rest(exchange)
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        return True

    def _exchange(self, request: RequestLine) -> Http1Exchange:
        return Http1Exchange(
            self._http, self._reader, self._writer, request, self._limits, self._hits
        )

    async def _next_begins(self) -> bool:
        """Wait for another request; False if the client has closed."""
        if self._http.trailing_data[0]:
            return True
        async with asyncio.timeout(self._limits.idle_seconds_max):
            data = await self._reader.read(READ_BYTES)
        self._http.receive_data(data)
        return bool(data)

    async def _receive_head(self) -> RequestLine | None:
        """The next request; None at the end of the connection."""
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self._reader.read(READ_BYTES))
            elif isinstance(event, h11.Request):
                return self._line(event)
            else:
                return None

    def _line(self, event: h11.Request) -> RequestLine:
        headers: dict[str, str] = {}
        for name, value in event.headers:
            headers.setdefault(name.decode("ascii"), value.decode("latin-1"))
        return RequestLine(
            event.method.decode("ascii"),
            event.target.decode("ascii"),
            headers,
            self._peer,
            self._is_secure,
            connection_name(self._secured) or "",
        )

    async def _discard_rest(self, exchange: Http1Exchange) -> None:
        """Read the rest of an unwanted body if it is small."""
        if self._http.they_are_waiting_for_100_continue:
            return
        left = UNWANTED_BYTES_MAX
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(UNWANTED_SECONDS_MAX):
                while left > 0 and self._http.their_state is h11.SEND_BODY:
                    left -= len(await exchange.receive())

    async def _refuse(self, exchange: Http1Exchange, status: int) -> None:
        """Answer a request that violates the protocol, if it can still be answered."""
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            await reply(exchange, error_text(status, "Bad Request", {"Connection": "close"}))
            await exchange.finish()
