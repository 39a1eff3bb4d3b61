"""One HTTP/1.1 request and its response, with h11 for the protocol. Event loop only."""

import asyncio
from collections import deque
from collections.abc import Awaitable
from http import HTTPStatus

import h11

from kvshim.limits import Limit, LimitHits
from kvshim.serving.http.limits import HttpLimits
from kvshim.serving.transport.http_exchange import ClientGone, Exchange, HeaderList, RequestLine

READ_BYTES = 64 * 1024
WRITE_BYTES = 64 * 1024
"""Bytes of a response that are written before waiting for the client to read them."""


_REASONS = {status.value: status.phrase for status in HTTPStatus}


class Http1Exchange(Exchange):
    """Exists from a request's head to the end of its response."""

    def __init__(  # noqa: PLR0917
        self,
        http: h11.Connection,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        request: RequestLine,
        limits: HttpLimits,
        hits: LimitHits,
    ) -> None:
        self._hits = hits
        self.request = request
        self.error_status: int | None = None
        """The status that answers a body which violates the protocol."""
        self._http = http
        self._reader = reader
        self._writer = writer
        self._seconds_max = limits.response_seconds_max
        self._head = b""
        """The response's head. It is written with the first bytes of the body, or at the end of
        this iteration of the loop: a client that gives up after the status would find the rest
        missing.
        """
        self._unwritten: deque[memoryview] = deque()
        """The rest of a chunk. It outlasts a cancelled `send`, and precedes the next chunk."""

    async def receive(self) -> bytes:
        while True:
            try:
                event = self._http.next_event()
            except h11.RemoteProtocolError as error:
                self.error_status = error.error_status_hint
                raise ClientGone from error
            if event is h11.NEED_DATA:
                await self._read_more()
            elif isinstance(event, h11.Data):
                return bytes(event.data)
            elif isinstance(event, h11.EndOfMessage) or event is h11.PAUSED:
                return b""
            else:
                raise ClientGone

    async def begin(self, status: int, headers: HeaderList) -> None:
        self.has_begun = True
        everything = [*headers, *self.extra_headers]
        reason = _REASONS.get(status, "")
        response = h11.Response(status_code=status, headers=everything, reason=reason)
        self._head = self._encode(response)
        asyncio.get_running_loop().call_soon(self._write_head)

    async def send(self, data: bytes) -> None:
        """As in etcd, a message is one HTTP chunk: etcd3gw parses each chunk by itself."""
        if data:  # an empty chunk would end the response
            chunk = memoryview(self._encode(h11.Data(data=data)))
            starts = range(0, len(chunk), WRITE_BYTES)
            self._unwritten.extend(chunk[start : start + WRITE_BYTES] for start in starts)
        await self._write_chunks()

    async def _write_chunks(self) -> None:
        while self._unwritten:
            self._write(bytes(self._unwritten.popleft()))
            await self._in_time(self._writer.drain())

    async def gone(self) -> None:
        held = 0
        while held <= READ_BYTES:
            try:
                data = await self._reader.read(READ_BYTES)
            except OSError:
                return
            if not data:
                return
            # The next request came early; h11 keeps it.
            held += len(data)
            self._http.receive_data(data)
        await asyncio.get_running_loop().create_future()

    async def finish(self) -> None:
        """End the response; the application has to have begun it."""
        if not self.has_begun:
            raise ClientGone
        await self._write_chunks()
        self._write(self._encode(h11.EndOfMessage()))
        await self._in_time(self._writer.drain())

    async def _read_more(self) -> None:
        if self._http.they_are_waiting_for_100_continue:
            self._write(self._encode(h11.InformationalResponse(status_code=100, headers=[])))
        try:
            data = await self._reader.read(READ_BYTES)
        except OSError as error:
            raise ClientGone from error
        self._http.receive_data(data)

    def _write(self, data: bytes) -> None:
        head, self._head = self._head, b""
        if head or data:
            self._writer.write(head + data)

    def _write_head(self) -> None:
        head, self._head = self._head, b""
        if head and not self._writer.is_closing():
            self._writer.write(head)

    def _encode(self, event: h11.Event) -> bytes:
        try:
            return self._http.send(event) or b""
        except h11.LocalProtocolError as error:
            raise ClientGone from error

    async def _in_time[T](self, work: Awaitable[T]) -> T:
        try:
            async with asyncio.timeout(self._seconds_max):
                return await work
        except (TimeoutError, OSError) as error:
            if isinstance(error, TimeoutError):
                self._hits.hit(Limit.STALLED_CLIENT, self.request.peer)
            raise ClientGone from error
