"""What a member sends to one other member: two channels, each a connection and a bounded queue.

Each side dials for what it has to send, so connections go one way. Each side therefore owns its
queue and its retries, and there are no crossing connections of which one must be closed. The urgent
channel takes small messages that must not wait; the bulk channel takes proposals and all appends,
which keep their order. Event loop.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from random import random
from typing import Final

from raft.core.messages import AppendRequest, Forward, Message
from raft.transport.codec import encode
from raft.transport.connection import FrameConnection
from raft.transport.dialler import Dialler, ping_until_closed
from raft.transport.failures import describe, with_url
from raft.transport.handshake import Recovered
from raft.transport.link_probe import LinkFault, name_in, probe, probe_name
from raft.transport.options import Purpose, Receiver, TransportHooks
from raft.types import LogError, MemberId

_BULK: Final = (AppendRequest, Forward)
_WRITE_BYTES: Final = 1 << 20


class Channel:
    """One connection to one member, dialled again when it ends. Drops what it cannot send."""

    def __init__(
        self,
        member: MemberId,
        purpose: Purpose,
        dialler: Dialler,
        receiver: Receiver,
        hooks: TransportHooks,
    ) -> None:
        options = dialler.options
        urgent = purpose is Purpose.URGENT
        self._member = member
        self._purpose = purpose
        self._dialler = dialler
        self._receiver = receiver
        self._hooks = hooks
        self._messages_max = options.urgent_messages_max if urgent else options.bulk_messages_max
        self._bytes_max = options.urgent_bytes_max if urgent else options.bulk_bytes_max
        self._queue: deque[tuple[bytes, bytes]] = deque()
        self._bytes = 0
        self._is_reported = False
        self._connection: FrameConnection | None = None
        self._urls: tuple[str, ...] = ()
        self._url = ""
        self._is_outdated = False
        self._moved = asyncio.Event()
        self._traffic = dialler.traffic.of(member)
        self.dropped = 0
        self.format_version = 0
        self.connected = asyncio.Event()
        self.suspect = asyncio.Event()
        """Set when a connection ends, or an attempt times out."""
        self.connected_at = 0.0
        self.failure = ""
        """Why there is no connection: how the last one ended, or the last attempt."""
        self.failing_since: float | None = None
        """When the first attempt since the last connection failed (loop time)."""
        self.recovered_into = 0
        """The new cluster that the member was recovered into; 0 once it is a member again."""

    def set_urls(self, urls: Sequence[str]) -> None:
        """Replace the member's addresses."""
        if tuple(urls) == self._urls:
            return
        self._urls = tuple(urls)
        self._moved.set()
        if self._connection is not None and self._url not in self._urls:
            self._connection.close("the member's address has changed")

    def reconnect(self) -> None:
        """Replace the connection, also one that is being opened."""
        self._is_outdated = True
        if self._connection is not None:
            self._connection.close("this member's address has changed")

    @property
    def url(self) -> str:
        """The address of the connection, or of the latest attempt."""
        return self._url

    def has_answered(self, since: float) -> bool:
        """Is the connection older than `since`, and has it been answered on after that?"""
        connection = self._connection
        return connection is not None and connection.made_at < since < connection.heard_at

    def send(self, message: Message) -> bool:
        """Queue a message for `flush`. False if it was dropped: the member is unreachable then."""
        if self._connection is None:
            self._drop()
            return False
        if self._queue and _is_empty_append(message) and not self._connection.writable:
            return True  # one follows each heartbeat, which would fill the queue of a slow link
        head, body = encode(message)
        size = len(head) + len(body)
        full = len(self._queue) >= self._messages_max or self._bytes + size > self._bytes_max
        if (self._queue and full) or len(body) > self._dialler.options.frame_bytes_max:
            self._drop()
            return False
        self._queue.append((head, body))
        self._bytes += size
        return True

    async def run(self) -> None:
        """Keep the channel connected until cancelled."""
        options = self._dialler.options
        tries, failures = 0, 0
        try:
            while True:
                self._moved.clear()
                if self._urls:
                    self._url = self._urls[tries % len(self._urls)]
                    tries += 1
                    if await self._connect_once():
                        failures = 0
                failures += 1
                ceiling = min(
                    options.retry_seconds_max, options.retry_seconds_min * 2 ** min(failures, 20)
                )
                await self._pause(ceiling * (0.5 + random() / 2))
        finally:
            if self._connection is not None:
                self.flush()
                self._connection.close("this member is stopping")
                self._connection = None

    async def _connect_once(self) -> bool:
        """Connect, and return when the connection has ended; False if there was none."""
        self._is_outdated = False
        try:
            connection, hello = await self._dialler.open(self._url, self._member, self._purpose)
        except (OSError, LogError) as error:
            self.failure = with_url(self._url, describe(error))
            if self.failing_since is None:
                self.failing_since = asyncio.get_running_loop().time()
            if isinstance(error, TimeoutError):
                self.suspect.set()
            if isinstance(error, Recovered):
                self.recovered_into = error.cluster_id
            self._hooks.unreachable(self._member, self._url, describe(error))
            return False
        self._connection, self.failing_since = connection, None
        self.format_version = hello.format_version
        self.recovered_into = 0
        self._is_reported = False
        if self._url not in self._urls:  # the addresses changed while this one was dialled
            connection.close("the member's address has changed")
        elif self._is_outdated:
            self.reconnect()
        connection.deliver_to(_expect_nothing, on_writable=self.flush)
        self._hooks.connected(self._member, self._purpose, self._url)
        self.connected_at = asyncio.get_running_loop().time()
        self.connected.set()
        reason = await ping_until_closed(connection, self._dialler)
        self.connected.clear()
        self.suspect.set()
        self.failure = with_url(self._url, reason)
        self._connection = None
        self._queue.clear()
        self._bytes = 0
        self._hooks.disconnected(self._member, self._purpose, reason)
        self._report_unreachable()
        return True

    async def _pause(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._moved.wait(), seconds)

    def flush(self) -> None:
        """Write the queued messages, as far as the connection takes them."""
        connection, queue = self._connection, self._queue
        if connection is None or not queue:
            return
        while queue and connection.writable:
            pieces: list[bytes] = []
            size = 0
            while queue and size < _WRITE_BYTES:
                head, body = queue.popleft()
                pieces += (head, body)
                size += len(head) + len(body)
            self._bytes -= size
            connection.write_all(pieces)
        if not queue:
            self._is_reported = False

    def _drop(self) -> None:
        self.dropped += 1
        self._traffic.sent_failures += 1
        self._report_unreachable()

    def _report_unreachable(self) -> None:
        if self._purpose is Purpose.URGENT and self._dialler.links.is_slow(self._member):
            return  # the leader would repeat the entries that are still on their way
        if not self._is_reported:
            self._is_reported = True
            self._receiver.unreachable(self._member)


class PeerChannels:
    """The urgent and the bulk channel to one member."""

    def __init__(
        self, member: MemberId, dialler: Dialler, receiver: Receiver, hooks: TransportHooks
    ) -> None:
        self.urgent = Channel(member, Purpose.URGENT, dialler, receiver, hooks)
        self.bulk = Channel(member, Purpose.BULK, dialler, receiver, hooks)
        self.urls: tuple[str, ...] = ()
        self._member = member
        self._dialler = dialler
        self._probed: LinkFault | None = None
        self._name_fault: LinkFault | None = None
        self._has_name = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    def set_urls(self, urls: Sequence[str]) -> None:
        """Replace the member's addresses."""
        self.urls = tuple(urls)
        self.urgent.set_urls(urls)
        self.bulk.set_urls(urls)
        if any(name_in(url) for url in urls):
            self._has_name.set()

    def start(self) -> None:
        """Begin to connect."""
        self._tasks = [asyncio.create_task(channel.run()) for channel in (self.urgent, self.bulk)]
        self._tasks.append(asyncio.create_task(self._probe_link()))
        self._tasks.append(asyncio.create_task(self._probe_name()))

    async def _probe_name(self) -> None:
        """A stopped container loses its name, which is no fault of DNS."""
        await self._has_name.wait()
        while True:
            since = asyncio.get_running_loop().time()
            await asyncio.sleep(2 * self._dialler.options.dead_seconds)
            fault = await probe_name(self._dialler, self.urgent.url, self._member)
            is_down = fault is LinkFault.WRONG_NAME and not self.urgent.has_answered(since)
            self._name_fault = None if is_down else fault

    async def _probe_link(self) -> None:
        """After a failure of a bulk connection, probe the link until it has no fault."""
        while True:
            if self._probed is None:
                await self.bulk.suspect.wait()
            await asyncio.sleep(self._dialler.options.dead_seconds)
            self.bulk.suspect.clear()
            since = asyncio.get_running_loop().time()
            fault = await probe(self._dialler, self.bulk.url, self._member)
            is_down = fault is LinkFault.STALLED and not self.urgent.has_answered(since)
            self._probed = None if is_down else fault

    @property
    def fault(self) -> LinkFault | None:
        """What holds up entries on the way to this member, or else what is wrong with its name."""
        if self._dialler.links.is_slow(self._member):
            return LinkFault.SLOW
        return self._probed or self._name_fault

    def send(self, message: Message) -> bool:
        """Queue a message on its channel. Returns False if it was dropped."""
        return (self.bulk if isinstance(message, _BULK) else self.urgent).send(message)

    def flush(self) -> None:
        """Write the queued messages."""
        self.bulk.flush()
        self.urgent.flush()

    @property
    def connected_since(self) -> float | None:
        """When the younger of both connections came up (loop time); None while one is down."""
        channels = (self.urgent, self.bulk)
        if not all(channel.connected.is_set() for channel in channels):
            return None
        return max(channel.connected_at for channel in channels)

    @property
    def failure(self) -> str:
        """Why a channel is down; empty if none is, or no attempt has failed yet."""
        down = (channel for channel in (self.urgent, self.bulk) if not channel.connected.is_set())
        return next((channel.failure for channel in down if channel.failure), "")

    @property
    def recovered_into(self) -> int:
        """The new cluster that the member was recovered into, without this one; 0 for none."""
        return self.urgent.recovered_into or self.bulk.recovered_into

    def stop(self) -> list[asyncio.Task[None]]:
        """Disconnect. Returns the tasks to wait for."""
        for task in self._tasks:
            task.cancel()
        return self._tasks


def _is_empty_append(message: Message) -> bool:
    return isinstance(message, AppendRequest) and not message.entries


def _expect_nothing(frames: object) -> None:
    """The accepting side sends nothing on this connection but answers to pings."""
