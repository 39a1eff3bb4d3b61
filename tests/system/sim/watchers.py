"""Clients that watch the simulated cluster through the production watch service.

Each client watches some of the keys on one stream, at any member. It changes members at random, or
when its member dies, and resumes behind the last revision that it was sent or promised. It may be
slow, may ask for fragments and for progress, and reads its prefix; both cause early progress. If a
compaction overtakes it, it starts again, and its history has a gap there and nowhere else.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, cast

from kvshim.base.errors import RequestError
from kvshim.base.rpc import EncodedResponse
from kvshim.base.types import KeyRange
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.codec import encode
from tests.system.sim.server import Server
from tests.system.sim.store_model import Change, StoreModel
from tests.system.sim.world import World

WATCHERS = 6
RANGES = (
    KeyRange(b"", None),
    KeyRange(b"a/", b"a0"),
    KeyRange(b"a/2", b"a/6"),
    KeyRange.of(b"a/1", b""),
    KeyRange.of(b"x", b""),
)
READ_PAUSES_SECONDS = (0.0, 0.01, 0.1, 0.3)
PROGRESS = rpc_pb2.WatchRequest(progress_request=rpc_pb2.WatchProgressRequest())
_Create = rpc_pb2.WatchCreateRequest


@dataclass(slots=True)
class Segment:
    """A history without a gap: all events from `start` on, in the order of arrival."""

    start: int
    events: list[Change] = field(default_factory=list)
    through: int = 0
    """All events up to this revision were sent, or a progress response excluded further ones."""


class Stream:
    """The server's side of a watcher's stream, as a `BidiCall`."""

    def __init__(self, watcher: Watcher, metadata: Mapping[str, str]) -> None:
        self.peer, self.metadata = f"watcher {watcher.number}", metadata
        self.requests: asyncio.Queue[Any] = asyncio.Queue()
        self._watcher = watcher

    async def receive(self) -> Any:
        return await self.requests.get()

    async def send(self, reply: bytes | EncodedResponse) -> None:
        """Send a response to the client, which may read slowly."""
        if self._watcher.random.random() < 0.1:
            await asyncio.sleep(self._watcher.random.uniform(0.0, 0.3))
        self._watcher.take(self, rpc_pb2.WatchResponse.FromString(encode(reply)))

    def flush(self) -> None: ...


@dataclass(slots=True)
class Watcher:
    """A watching client; see the module."""

    number: int
    world: World
    random: Random
    servers: Mapping[int, Server]
    keys: KeyRange
    segments: list[Segment] = field(default_factory=lambda: [Segment(2, through=1)])
    only: Sequence[int] | None = None
    """The members to watch at; all if None."""
    resumed: int = 0
    compacted: int = 0
    problem: str = ""
    _server: Server | None = None
    _stream: Stream | None = None
    _call: asyncio.Task[None] | None = None
    _from_now: bool = False
    _part: list[Change] = field(default_factory=list)

    def start(self) -> None:
        """Start, and change members at random."""
        self._connect()
        self.world.after(self.random.uniform(200_000, 2_000_000), self._move)

    def settle(self, members: Sequence[int]) -> None:
        """Stay at one of these members."""
        self.only = members
        if self._server is None or self._server.id not in members:
            self._leave()

    def server_ended(self, server: Server) -> None:
        """A process has died, and with it the streams to it."""
        if server is self._server:
            self._server = self._stream = self._call = None
            self._part.clear()
            self._connect_later()

    def take(self, stream: Stream, response: rpc_pb2.WatchResponse) -> None:
        """A response has arrived."""
        if stream is not self._stream:
            return
        segment, revision = self.segments[-1], response.header.revision
        if response.created and self._from_now:
            self._from_now = False
            self.segments.append(Segment(revision + 1, through=revision))
        elif response.canceled:
            self._cancelled(segment, response)
        elif response.events:
            self._part += [
                Change(e.kv.mod_revision, e.kv.key, None if e.type == e.DELETE else e.kv.value)
                for e in response.events
            ]
            if self._part[0].revision <= segment.through:
                self.problem = f"{self._part[0]} comes after the promise of {segment.through}"
            if not response.fragment:
                segment.events += self._part
                segment.through = max(segment.through, self._part[-1].revision)
                self._part = []
        elif not response.created:
            segment.through = max(segment.through, revision)  # a progress response's promise

    def differs(self, model: StoreModel) -> str | None:
        """Describe what is wrong with the watcher's history."""
        if self.problem:
            return self.problem
        for segment in self.segments:
            last = segment is self.segments[-1]
            through = model.revision if last else segment.through
            wanted = [
                event
                for event in model.events
                if segment.start <= event.revision <= through and self.keys.contains(event.key)
            ]
            if segment.events != wanted:
                return f"of {self.keys} from {segment.start} it saw {segment.events}, not {wanted}"
        return None

    def _cancelled(self, segment: Segment, response: rpc_pb2.WatchResponse) -> None:
        at = response.compact_revision
        if at:
            if at <= segment.through + 1:
                self.problem = f"at {segment.through} it was told that {at} is compacted"
            self.compacted += 1
            if self.random.random() < 0.5:
                self.segments.append(Segment(at, through=at - 1))
            else:
                self._from_now = True
        self._leave()

    def _move(self) -> None:
        if self.only is None:
            self.world.after(self.random.uniform(200_000, 2_000_000), self._move)
            if self.random.random() < 0.5:
                self._ask(PROGRESS)
            else:
                self._leave()

    def _ask(self, request: rpc_pb2.WatchRequest) -> None:
        if self._stream is not None:
            self._stream.requests.put_nowait(request)

    def _leave(self) -> None:
        if self._call is not None:
            self._call.cancel()
        self._server = self._stream = self._call = None
        self._part.clear()
        self._connect_later()

    def _connect_later(self) -> None:
        self.resumed += 1
        stays = self.only is not None
        away_us = 1_500_000 if self.random.random() < 0.2 and not stays else 100_000
        self.world.after(self.random.uniform(1_000, away_us), self._connect)

    def _connect(self) -> None:
        if self._stream is not None:
            return
        chosen = sorted(self.servers) if self.only is None else self.only
        there = [self.servers[member] for member in chosen if member in self.servers]
        if not there:
            self._connect_later()
            return
        server = self._server = self.random.choice(there)
        metadata = {"hasleader": "true"} if self.random.random() < 0.3 else {}
        stream = self._stream = Stream(self, metadata)
        self._call = server.spawn(self._serve(server, stream))
        create = _Create(
            key=self.keys.start or b"\0",
            range_end=b"\0" if self.keys.end is None else self.keys.end,
            start_revision=0 if self._from_now else self.segments[-1].through + 1,
            fragment=self.random.random() < 0.5,
            prev_kv=self.random.random() < 0.5,
            progress_notify=self.random.random() < 0.5,
        )
        self._ask(rpc_pb2.WatchRequest(create_request=create))
        if self.random.random() < 0.3:  # while it catches up, most likely
            self._ask(PROGRESS)
        if create.progress_notify and self.keys.is_prefix:
            server.spawn(self._read_prefix(server, stream))

    async def _read_prefix(self, server: Server, stream: Stream) -> None:
        """Read as KV does: at once, while the watcher may catch up, and then less often.

        A progress request follows each read, as from kube-apiserver.
        """
        hub = server.delivery.hub
        for pause_seconds in READ_PAUSES_SECONDS:
            await asyncio.sleep(pause_seconds)
            with suppress(RequestError):
                await server.delivery.reader.linearizable()
                hub.notify_after_read(self.keys.start, hub.present_revision, cast(Any, stream))
            stream.requests.put_nowait(PROGRESS)

    async def _serve(self, server: Server, stream: Stream) -> None:
        with suppress(RequestError):
            await server.watches.watch(cast(Any, stream))
        if stream is self._stream:
            self._leave()
