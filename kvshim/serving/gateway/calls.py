"""A request of the gateway as handlers see it: `base.rpc.Call` and `BidiCall`. Event loop."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from google.protobuf.message import Message

from kvshim.base.rpc import EncodedResponse
from kvshim.serving.transport.http_exchange import RequestLine

METADATA = "grpc-metadata-"
"""Headers with this prefix are metadata of the call, as in grpc-gateway."""

WAITING_MAX = 16
"""Messages of a stream that may wait for its handler; above this, no more are read."""


class GatewayCall:
    """One request; `timeout_seconds` is the value of its Grpc-Timeout header."""

    def __init__(self, request: RequestLine, timeout_seconds: float | None) -> None:
        self._loop = asyncio.get_running_loop()
        self._peer = request.peer
        self.began = self._loop.time()
        self._deadline = None if timeout_seconds is None else self.began + timeout_seconds
        self._metadata = metadata_of(request.headers)

    @property
    def metadata(self) -> Mapping[str, str]:
        return self._metadata

    @property
    def peer(self) -> str:
        return self._peer

    @property
    def common_name(self) -> str | None:
        """None: as in etcd, certificates name no user in the gateway."""
        return None

    def deadline_seconds(self) -> float | None:
        return None if self._deadline is None else self._deadline - self._loop.time()


class GatewayStream(GatewayCall):
    """A stream in both directions: JSON values in the bodies of request and response."""

    def __init__(
        self,
        request: RequestLine,
        timeout_seconds: float | None,
        send: Callable[[Message | EncodedResponse | bytes], Awaitable[None]],
    ) -> None:
        super().__init__(request, timeout_seconds)
        self._send = send
        self._incoming: asyncio.Queue[Message | None] = asyncio.Queue(WAITING_MAX)
        self._has_ended = False

    async def push(self, message: Message | None) -> None:
        """Queue a message, or None after the last one; waits while too many are unread."""
        await self._incoming.put(message)

    async def receive(self) -> Message | None:
        if self._has_ended:
            return None
        message = await self._incoming.get()
        self._has_ended = message is None
        return message

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        await self._send(reply)

    def flush(self) -> None:
        """Each line is written at once."""


def metadata_of(headers: Mapping[str, str]) -> dict[str, str]:
    """The metadata in a request's headers; binary metadata is not supported."""
    metadata = {
        name.removeprefix(METADATA): value
        for name, value in headers.items()
        if name.startswith(METADATA) and not name.endswith("-bin")
    }
    if "authorization" in headers:
        metadata["authorization"] = headers["authorization"]
    return metadata
