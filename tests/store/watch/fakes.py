"""A store in memory with the history rules of the real one, and a client without a transport."""

import asyncio
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from google.protobuf.message import Message

from kvshim.base import errors
from kvshim.base.rpc import EncodedResponse
from kvshim.base.types import NO_LEASE, EventKind, KeyRange, Revision
from kvshim.pb.etcd import kv_pb2, rpc_pb2
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc import view
from kvshim.store.mvcc.encoding import varint
from kvshim.store.mvcc.store import Store
from kvshim.store.watch.interfaces import HistoryView, WatchedEvent


@dataclass(frozen=True)
class FakeEvent:
    """An event that encodes itself with the generated classes, as an oracle."""

    kind: EventKind
    revision: Revision
    key: bytes
    value: bytes = b""
    create_revision: int = 0
    version: int = 0
    prev: FakeEvent | None = None

    @property
    def size(self) -> int:
        return len(self.key) + len(self.value)

    def key_value(self) -> kv_pb2.KeyValue:
        if self.kind is EventKind.DELETE:
            return kv_pb2.KeyValue(key=self.key, mod_revision=self.revision)
        return kv_pb2.KeyValue(
            key=self.key,
            value=self.value,
            create_revision=self.create_revision,
            mod_revision=self.revision,
            version=self.version,
        )

    def message(self, with_prev: bool) -> kv_pb2.Event:
        event = kv_pb2.Event(type=self.kind.name, kv=self.key_value())
        if with_prev and self.prev is not None:
            event.prev_kv.CopyFrom(self.prev.key_value())
        return event

    def encoded(self, with_prev: bool) -> bytes:
        body = self.message(with_prev).SerializeToString()
        return b"\x5a" + varint(len(body)) + body

    def drop_encoded(self) -> None:
        """It caches nothing."""


@dataclass(frozen=True)
class FakeView:
    revision: Revision
    compact_revision: Revision
    events: Sequence[FakeEvent]

    def history(
        self,
        keys: KeyRange,
        start: Revision,
        end: Revision,
        max_bytes: int,
        *,
        with_prev: bool = True,
    ) -> tuple[list[FakeEvent], Revision]:
        if start < self.compact_revision:
            raise errors.RevisionCompacted
        found: list[FakeEvent] = []
        size = 0
        for event in self.events:
            if not start <= event.revision <= end:
                continue
            if size >= max_bytes and event.revision != found[-1].revision:
                return found, event.revision
            if size > view.REVISION_BYTES_MAX:
                before = [earlier for earlier in found if earlier.revision != event.revision]
                if not before:
                    raise errors.RevisionTooLarge(event.revision)
                return before, event.revision
            if keys.contains(event.key):
                found.append(self.without_lost_prev(event, with_prev))
                size += event.size
        return found, Revision(end + 1)

    def without_lost_prev(self, event: FakeEvent, with_prev: bool) -> FakeEvent:
        if with_prev and event.revision - 1 >= self.compact_revision:
            return event
        return FakeEvent(
            event.kind, event.revision, event.key, event.value, event.create_revision, event.version
        )


class FakeStore:
    """Commits transactions of (key, value or None to delete). Reads wait while `gate` is closed."""

    def __init__(self) -> None:
        self.last = Revision(1)
        self.compacted = Revision(0)
        self.events: list[FakeEvent] = []
        self.reads = 0
        self.failure: Exception | None = None
        self.gate = threading.Event()
        self.gate.set()
        self._lock = threading.Lock()
        self._live: dict[bytes, FakeEvent] = {}

    @property
    def revision(self) -> Revision:
        return self.last

    @property
    def compact_revision(self) -> Revision:
        return self.compacted

    def commit(self, *transactions: Sequence[tuple[bytes, bytes | None]]) -> Sequence[WatchedEvent]:
        """Commit each transaction as one revision. Returns the events of all."""
        with self._lock:
            made: list[FakeEvent] = []
            for transaction in transactions:
                revision = Revision(self.last + 1)
                made += [self._change(revision, key, value) for key, value in transaction]
                self.last = revision
            self.events += made
            return made

    def compact(self, revision: int) -> None:
        self.compacted = Revision(revision)

    def close(self) -> None:
        """Do nothing; a real store has files."""

    @contextmanager
    def read(self) -> Iterator[HistoryView]:
        self.gate.wait(30)
        with self._lock:
            self.reads += 1
            if self.failure is not None:
                raise self.failure
            snapshot = FakeView(self.last, self.compacted, self.events[:])
        yield snapshot

    def _change(self, revision: Revision, key: bytes, value: bytes | None) -> FakeEvent:
        prev = self._live.get(key)
        if value is None:
            assert prev is not None, "deleting what is not there makes no event"
            del self._live[key]
            return FakeEvent(EventKind.DELETE, revision, key, prev=prev)
        event = FakeEvent(
            EventKind.PUT,
            revision,
            key,
            value,
            prev.create_revision if prev else revision,
            prev.version + 1 if prev else 1,
            prev,
        )
        # Only the previous pair is ever sent. A longer chain would keep all of the history in
        # memory.
        self._live[key] = FakeEvent(
            event.kind, revision, key, value, event.create_revision, event.version
        )
        return event


class RealStore(FakeStore):
    """The store on SQLite, driven alongside the fake one, which is its oracle."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._backend = Backend.open(directory / "kv-1.db")
        self._store = Store(self._backend)

    @property
    def revision(self) -> Revision:
        return self._store.revision

    @property
    def compact_revision(self) -> Revision:
        return self._store.compact_revision

    def commit(self, *transactions: Sequence[tuple[bytes, bytes | None]]) -> Sequence[WatchedEvent]:
        expected = super().commit(*transactions)
        made: list[WatchedEvent] = []
        with self._store.write() as batch:
            for transaction in transactions:
                txn = batch.begin()
                for key, value in transaction:
                    if value is None:
                        txn.delete_range(KeyRange.of(key, b""))
                    else:
                        txn.put(key, value, NO_LEASE)
                made += txn.finish()
        assert [e.encoded(True) for e in made] == [e.encoded(True) for e in expected]
        assert self._store.revision == self.last
        return made

    def compact(self, revision: int) -> None:
        """Compact logically, and then physically to the end."""
        with self._store.write() as batch:
            batch.compact(revision)
        super().compact(revision)
        while self._store.run_upkeep():
            pass

    @contextmanager
    def read(self) -> Iterator[HistoryView]:
        with super().read(), self._store.read() as snapshot:
            yield snapshot

    def close(self) -> None:
        self._backend.close()


class FakeCall:
    """One stream from the client's side: requests go in, responses queue up."""

    def __init__(self, metadata: Mapping[str, str]) -> None:
        self.metadata = metadata
        self.peer = "test"
        self.requests: asyncio.Queue[Message | None] = asyncio.Queue()
        self.responses: asyncio.Queue[rpc_pb2.WatchResponse] = asyncio.Queue()
        self.window = asyncio.Event()
        self.window.set()

    def deadline_seconds(self) -> float | None:
        return None

    async def receive(self) -> Message | None:
        return await self.requests.get()

    async def send(self, reply: Message | EncodedResponse | bytes) -> None:
        await self.window.wait()
        reply = reply.encode() if isinstance(reply, EncodedResponse) else reply
        assert isinstance(reply, bytes)
        response = rpc_pb2.WatchResponse.FromString(reply)
        assert response.SerializeToString() == reply, "not the canonical encoding"
        self.responses.put_nowait(response)

    def flush(self) -> None: ...


@dataclass
class FakeLog:
    lines: list[tuple[str, dict[str, object]]] = field(default_factory=list)

    def error(self, event: str, **fields: object) -> None:
        self.lines.append((event, fields))

    debug = info = warn = error

    def bind(self, **fields: object) -> FakeLog:
        return self
