"""Calls between nodes: a method name and bytes go out, bytes or a refusal come back. Event loop.

One connection carries many calls at a time. A node that is not a member may make only the calls
that are open to non-members, and few at a time.
"""

import asyncio
import itertools
import ssl
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from raft.aio.tracebacks import drop_tracebacks
from raft.pb import peer_pb2 as pb
from raft.transport.connection import FrameConnection
from raft.transport.dialler import Dialler, ping_until_closed
from raft.transport.failures import ConnectionEnded
from raft.transport.frames import Frame, FrameKind, ProtocolError, frame, parsed
from raft.transport.handshake import HandshakeRefused
from raft.transport.options import (
    NON_MEMBER,
    CallPeer,
    CallRefused,
    Hello,
    Purpose,
    TransportOptions,
)
from raft.transport.rate_limit import Rate, RateLimiter
from raft.types import LogError, MemberId


class NeverSent(OSError):
    """No connection could be made: the call has had no effect anywhere."""


Handler = Callable[[bytes, CallPeer], Awaitable[bytes]]

CALL_OVERHEAD_BYTES = 1_024
"""The part of a frame beside a call's payload."""


class CallConnection:
    """The calling side of one connection."""

    def __init__(self, connection: FrameConnection) -> None:
        self._connection = connection
        self._ids = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[pb.CallAnswer]] = {}
        self.used_at = connection.heard_at
        connection.deliver_to(self._answers, on_ended=self._ended)

    @property
    def alive(self) -> bool:
        """Whether calls can be made on this connection."""
        return not self._connection.reason

    @property
    def busy(self) -> bool:
        """Whether an answer is outstanding."""
        return bool(self._waiting)

    async def call(self, method: str, payload: bytes, seconds: float) -> bytes:
        """Raises `CallRefused`, `OSError`."""
        await self._connection.wait_writable()  # calls that timed out may still be on their way
        if not self.alive:
            raise ConnectionEnded(self._connection.reason)
        loop = asyncio.get_running_loop()
        number = next(self._ids)
        answer: asyncio.Future[pb.CallAnswer] = loop.create_future()
        self._waiting[number] = answer
        self.used_at = loop.time()
        request = pb.CallRequest(
            id=number, method=method, payload=payload, timeout_ms=int(seconds * 1_000)
        )
        try:
            self._connection.write(frame(FrameKind.CALL_REQUEST, request.SerializeToString()))
            found = await answer
        finally:
            del self._waiting[number], answer  # the traceback of its error holds this frame
            self.used_at = loop.time()
        if found.code:
            raise CallRefused(found.code, found.text)
        return found.payload

    def close(self, reason: str) -> None:
        """Close the connection; outstanding calls fail."""
        self._connection.close(reason)

    def _answers(self, frames: list[Frame]) -> None:
        for kind, body in frames:
            answer = parsed(pb.CallAnswer, kind, body, FrameKind.CALL_ANSWER)
            waiting = self._waiting.get(answer.id)
            if waiting is not None and not waiting.done():
                waiting.set_result(answer)

    def _ended(self, reason: str) -> None:
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(ConnectionEnded(reason))


class Caller:
    """Calls members, each over a connection that is kept for a while, and bare addresses."""

    def __init__(self, dialler: Dialler, urls_of: Callable[[MemberId], Sequence[str]]) -> None:
        self._dialler = dialler
        self._urls_of = urls_of
        self._kept: dict[MemberId, CallConnection] = {}
        self._opening: dict[MemberId, asyncio.Lock] = {}
        self._next_url: dict[MemberId, int] = {}
        """Which address of a member to try next."""
        self._tasks: set[asyncio.Task[None]] = set()

    async def call(
        self,
        to: MemberId | str,
        method: str,
        payload: bytes,
        seconds: float,
        tls: ssl.SSLContext | None = None,
    ) -> bytes:
        """See `PeerTransport.call`."""
        limit = self._dialler.options.call_bytes_max
        if len(payload) > limit:
            raise CallRefused("too-large", f"the request exceeds the limit of {limit} bytes")
        async with asyncio.timeout(seconds):
            try:
                if isinstance(to, str):
                    return await self._call_address(to, method, payload, seconds, tls)
                calls = await self._connected(to)
            except OSError as error:
                drop_tracebacks(error)
                if isinstance(error, HandshakeRefused):
                    raise CallRefused("refused", str(error)) from None
                if isinstance(to, str):
                    raise
                raise NeverSent(str(error)) from error
            return await calls.call(method, payload, seconds)

    def forget(self, member: MemberId) -> None:
        """Close the connection to a member that has left or moved."""
        self._opening.pop(member, None)
        self._next_url.pop(member, None)
        if (calls := self._kept.pop(member, None)) is not None:
            calls.close("the member was removed or changed its address")

    async def stop(self) -> None:
        """Close all connections; outstanding calls fail."""
        for calls in list(self._kept.values()):
            calls.close("this member is stopping")
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _call_address(
        self, url: str, method: str, payload: bytes, seconds: float, tls: ssl.SSLContext | None
    ) -> bytes:
        connection, _ = await self._dialler.open(url, NON_MEMBER, Purpose.CALLS, tls)
        connection.limit_body(self._dialler.options.call_bytes_max + CALL_OVERHEAD_BYTES)
        calls = CallConnection(connection)
        watching = asyncio.create_task(self._watch(NON_MEMBER, calls, connection))
        try:
            return await calls.call(method, payload, seconds)
        finally:
            watching.cancel()
            calls.close("the call has ended")

    async def _connected(self, member: MemberId) -> CallConnection:
        async with self._opening.setdefault(member, asyncio.Lock()):
            kept = self._kept.get(member)
            if kept is not None and kept.alive:
                return kept
            connection = await self._open(member)
            connection.limit_body(self._dialler.options.call_bytes_max + CALL_OVERHEAD_BYTES)
            calls = self._kept[member] = CallConnection(connection)
            task = asyncio.create_task(self._watch(member, calls, connection))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            return calls

    async def _open(self, member: MemberId) -> FrameConnection:
        """Try the addresses in turn. The next call resumes where this one stopped: the first
        address may be silent for longer than a call may take.
        """
        failure: OSError = ConnectionEnded(f"unknown member {member:x}")
        urls = self._urls_of(member)
        for _ in urls:
            position = self._next_url.get(member, 0)
            self._next_url[member] = position + 1
            try:
                connection, _ = await self._dialler.open(
                    urls[position % len(urls)], member, Purpose.CALLS
                )
            except OSError as error:
                failure = error
            except LogError as error:  # invalid peer URL
                failure = ConnectionEnded(str(error))
            else:
                self._next_url[member] = position
                return connection
        raise failure

    async def _watch(
        self, member: MemberId, calls: CallConnection, connection: FrameConnection
    ) -> None:
        pings = asyncio.create_task(ping_until_closed(connection, self._dialler))
        idle_seconds = self._dialler.options.calls_idle_seconds
        clock = asyncio.get_running_loop().time
        try:
            while not pings.done():
                await asyncio.wait((pings,), timeout=idle_seconds / 4)
                if not calls.busy and clock() - calls.used_at > idle_seconds:
                    calls.close("the connection was idle")
        finally:
            pings.cancel()
            with suppress(asyncio.CancelledError):
                await pings
            if self._kept.get(member) is calls:
                del self._kept[member]


class CallServer:
    """The answering side of all connections."""

    def __init__(self, options: TransportOptions) -> None:
        self._options = options
        self._handlers: dict[str, tuple[Handler, bool]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        per_second = options.non_member_calls_per_second
        self._non_member_limiter = RateLimiter(Rate(int(per_second), per_second))

    def handle(self, method: str, handler: Handler, *, open_to_non_members: bool) -> None:
        """Register the handler of a method."""
        self._handlers[method] = handler, open_to_non_members

    def serve(self, connection: FrameConnection, hello: Hello, address: str) -> None:
        """Begin to answer the calls on a connection."""
        member = hello.member_id != NON_MEMBER
        certificate = connection.certificate
        peer = CallPeer(
            hello.member_id if member else None, certificate.der if certificate else None, address
        )
        payload_max = (
            self._options.call_bytes_max if member else self._options.non_member_call_bytes_max
        )
        connection.limit_body(payload_max + CALL_OVERHEAD_BYTES)
        running: set[asyncio.Task[None]] = set()

        def requests(frames: list[Frame]) -> None:
            for kind, body in frames:
                request = parsed(pb.CallRequest, kind, body, FrameKind.CALL_REQUEST)
                if not connection.writable:
                    raise ProtocolError("the peer is not reading its responses")
                reason = self._refusal(request, peer, len(running))
                if reason is not None:
                    _answer(connection, request.id, reason)
                    continue
                task = asyncio.create_task(self._run(connection, request, peer))
                for tasks in (running, self._tasks):
                    tasks.add(task)
                    task.add_done_callback(tasks.discard)

        def ended(reason: str) -> None:
            for task in running:
                task.cancel()

        connection.deliver_to(requests, on_ended=ended)

    async def stop(self) -> None:
        """Cancel the handlers that are running."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _refusal(
        self, request: pb.CallRequest, peer: CallPeer, under_way: int
    ) -> CallRefused | None:
        non_member = peer.member_id is None
        handler = self._handlers.get(request.method)
        if non_member and (handler is None or not handler[1]):
            return CallRefused("not-a-member", "only cluster members may make this request")
        if handler is None:
            return CallRefused("unknown-method", f"unknown peer method {request.method[:64]!r}")
        if under_way >= (1 if non_member else self._options.calls_at_once_max):
            return CallRefused("busy", "too many concurrent requests")
        if non_member and not self._non_member_limiter.try_acquire():
            return CallRefused("busy", "too many requests from non-members: try again in a second")
        return None

    async def _run(
        self, connection: FrameConnection, request: pb.CallRequest, peer: CallPeer
    ) -> None:
        handler, _ = self._handlers[request.method]
        try:
            async with asyncio.timeout(min(max(request.timeout_ms, 1), 120_000) / 1_000):
                payload = await handler(request.payload, peer)
            if len(payload) > self._options.call_bytes_max:
                raise CallRefused("too-large", "the response is too large")
        except CallRefused as refusal:
            _answer(connection, request.id, refusal)
        except TimeoutError:
            _answer(connection, request.id, CallRefused("timeout", "no answer in time"))
        except Exception as error:
            _answer(
                connection,
                request.id,
                CallRefused("failed", "the request failed on the remote member: check its log"),
            )
            asyncio.get_running_loop().call_exception_handler(
                {"message": f"the handler of {request.method} failed", "exception": error}
            )
        else:
            answer = pb.CallAnswer(id=request.id, payload=payload)
            connection.write(frame(FrameKind.CALL_ANSWER, answer.SerializeToString()))


def _answer(connection: FrameConnection, number: int, refusal: CallRefused) -> None:
    answer = pb.CallAnswer(id=number, code=refusal.code, text=refusal.text[:1_000])
    connection.write(frame(FrameKind.CALL_ANSWER, answer.SerializeToString()))
