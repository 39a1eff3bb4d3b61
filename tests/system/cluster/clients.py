"""Clients for a cluster with faults: writers, readers and watchers, with a thread each.

No client sends a request twice. A call without an answer is recorded as perhaps done, and the
client continues at the next endpoint with another value. A watcher continues after the last
revision that it received. Some gets read the prefix itself, and some watchers request progress.
Both cause early progress.
"""

import itertools
import random
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any, Self

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.launcher import Launcher
from tests.support.waiting import WaitTimeout, wait_until
from tests.system.cluster.history_checker import Event, Op, Record
from tests.system.cluster.member import CHANNEL_OPTIONS

PREFIX = b"/cluster/"
REGISTERS = 6
CALL_SECONDS = 3.0
BACKOFF_SECONDS = 0.02
PROGRESS_SECONDS = 0.1
WATCH_SETTLE_SECONDS = 20.0
JOIN_SECONDS_MAX = 15.0
HAS_LEADER = (("hasleader", "true"),)


class Endpoints:
    """Channels to all members. After an error, the user takes the next one."""

    def __init__(self, targets: Sequence[str], first: int) -> None:
        self._targets = targets
        self._at = first % len(targets)
        self._channels: dict[str, grpc.Channel] = {}

    def next(self) -> None:
        self._at = (self._at + 1) % len(self._targets)

    @property
    def channel(self) -> grpc.Channel:
        target = self._targets[self._at]
        if target not in self._channels:
            self._channels[target] = grpc.insecure_channel(target, options=CHANNEL_OPTIONS)
        return self._channels[target]

    def call(self, method: str, request: Any, response_type: Any, timeout: float) -> Any:
        call = self.channel.unary_unary(
            "/etcdserverpb.KV/" + method,
            request_serializer=type(request).SerializeToString,
            response_deserializer=response_type.FromString,
        )
        return call(request, timeout=timeout)

    def close(self) -> None:
        for channel in self._channels.values():
            channel.close()


class Client:
    """Puts, compares and gets on a few keys, one after the other, in a thread of its own."""

    def __init__(
        self,
        number: int,
        targets: Sequence[str],
        record: Record,
        *,
        writes: float,
        pause_seconds: float,
        seed: int,
        value_bytes: int = 0,
    ) -> None:
        self._number = number
        self._endpoints = Endpoints(targets, number)
        self._record = record
        self._writes = writes
        self._pause_seconds = pause_seconds
        self._padding = b"." * value_bytes
        self._random = random.Random(seed * 1000 + number)
        self._serial = itertools.count(1)
        self._known: dict[bytes, int] = {}
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"client-{number}", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()

    def join(self) -> None:
        self._thread.join(JOIN_SECONDS_MAX)
        assert not self._thread.is_alive(), f"client {self._number} hangs"

    def _run(self) -> None:
        while not self._stop.wait(self._pause_seconds):
            op = self._choose()
            try:
                self._send(op)
            except grpc.RpcError as error:
                op.error = f"{error.code().name}: {error.details()}"
                self._endpoints.next()
                self._stop.wait(BACKOFF_SECONDS)
        self._endpoints.close()

    def _choose(self) -> Op:
        at = self._random.randrange(REGISTERS)
        if self._random.random() >= self._writes:
            key = PREFIX if self._random.random() < 0.15 else PREFIX + b"r%d" % at
            return self._record.begin(self._number, "get", key, None)
        value = b"%d-%d" % (self._number, next(self._serial)) + self._padding
        if self._random.random() < 0.3:
            key = PREFIX + b"c%d" % at
            return self._record.begin(self._number, "cas", key, value, self._known.get(key, 0))
        return self._record.begin(self._number, "put", PREFIX + b"r%d" % at, value)

    def _send(self, op: Op) -> None:
        match op.kind:
            case "get":
                answer = self._call("Range", pb.RangeRequest(key=op.key), pb.RangeResponse)
                if answer.kvs:
                    op.value, op.mod_revision = answer.kvs[0].value, answer.kvs[0].mod_revision
            case "put":
                request = pb.PutRequest(key=op.key, value=op.value or b"")
                answer = self._call("Put", request, pb.PutResponse)
            case _:
                answer = self._call("Txn", compare_and_put(op), pb.TxnResponse)
                op.took = answer.succeeded
                if answer.succeeded:
                    self._known[op.key] = answer.header.revision
                else:
                    kvs = answer.responses[0].response_range.kvs
                    self._known[op.key] = kvs[0].mod_revision if kvs else 0
        op.revision = answer.header.revision
        op.end = time.monotonic()

    def _call(self, method: str, request: Any, response_type: Any) -> Any:
        return self._endpoints.call(method, request, response_type, CALL_SECONDS)


def compare_and_put(op: Op) -> pb.TxnRequest:
    """Put if the key's last revision is the expected one, else read the key."""
    compare = pb.Compare(
        key=op.key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=op.expected
    )
    put = pb.PutRequest(key=op.key, value=op.value or b"")
    return pb.TxnRequest(
        compare=[compare],
        success=[pb.RequestOp(request_put=put)],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=op.key))],
    )


class Watcher:
    """Watches all keys that clients write. Each stream continues where the last one ended."""

    def __init__(self, number: int, targets: Sequence[str], start_revision: int = 2) -> None:
        self.number = number
        self.requests_progress = number % 3 != 0
        self.events: list[Event] = []
        self.resumed = 0
        self.promises = 0
        """Progress notifications that answer no request. No event up to a promise may follow it."""
        self._promised = 0
        self.problem = ""
        self._next = start_revision
        self._endpoints = Endpoints(targets, number)
        self._metadata = HAS_LEADER if number % 2 else ()
        self._call: Any = None
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"watcher-{number}", daemon=True)
        self._thread.start()

    @property
    def seen(self) -> int:
        """The last revision that was received."""
        return self._next - 1

    def stop(self) -> None:
        self._stop.set()
        if self._call is not None:
            self._call.cancel()

    def join(self) -> None:
        self._thread.join(JOIN_SECONDS_MAX)
        assert not self._thread.is_alive(), f"watcher {self.number} hangs"

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                self._watch()
            except grpc.RpcError:
                self._endpoints.next()
                self.resumed += 1
                self._stop.wait(BACKOFF_SECONDS)
        self._endpoints.close()

    def _watch(self) -> None:
        create = pb.WatchCreateRequest(
            key=PREFIX,
            range_end=prefix_end(PREFIX),
            start_revision=self._next,
            progress_notify=True,
        )
        self._promised = 0
        over = threading.Event()

        def requests() -> Iterator[pb.WatchRequest]:
            yield pb.WatchRequest(create_request=create)
            while not over.wait(PROGRESS_SECONDS if self.requests_progress else None):
                yield pb.WatchRequest(progress_request=pb.WatchProgressRequest())

        method = self._endpoints.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=pb.WatchRequest.SerializeToString,
            response_deserializer=pb.WatchResponse.FromString,
        )
        self._call = method(requests(), metadata=self._metadata)
        try:
            for response in self._call:
                if response.canceled:
                    # The member has no leader, stops or was repaired: the next endpoint is tried.
                    if response.compact_revision > self._next and self._is_compacted():
                        self.problem = f"compacted at {response.compact_revision}"
                        self._stop.set()
                    break
                self._take(response)
        finally:
            self._call.cancel()
            over.set()
        self._endpoints.next()
        self.resumed += 1

    def _is_compacted(self) -> bool:
        """A repair ends watches as compacted, although their history is still there."""
        request = pb.RangeRequest(key=PREFIX, revision=self._next, serializable=True)
        try:
            self._endpoints.call("Range", request, pb.RangeResponse, JOIN_SECONDS_MAX / 2)
        except grpc.RpcError as error:
            return "compacted" in error.details()
        return False

    def _take(self, response: pb.WatchResponse) -> None:
        for event in response.events:
            value = None if event.type == event.DELETE else event.kv.value
            self.events.append(Event(event.kv.mod_revision, event.kv.key, value))
        if response.events:
            if (first := response.events[0].kv.mod_revision) <= self._promised:
                self.problem = f"revision {first} came after progress up to {self._promised}"
            self._next = response.events[-1].kv.mod_revision + 1
        elif not response.created:
            self.promises += response.watch_id != -1
            self._promised = max(self._promised, response.header.revision)


@dataclass(slots=True)
class Traffic:
    """Clients and watchers of a cluster, for a `with` block. `check` verifies what they saw."""

    targets: Sequence[str]
    seed: int = 1
    clients: int = 4
    watchers: int = 3
    writes: float = 0.7
    pause_seconds: float = 0.004
    value_bytes: int = 0
    first_revision: int = 2
    """Where watchers begin; a store with a compacted history needs a later one."""
    record: Record = field(default_factory=Record)
    running: list[Client] = field(default_factory=list)
    watching: list[Watcher] = field(default_factory=list)

    def __enter__(self) -> Self:
        self.watching = [
            Watcher(n, self.targets, self.first_revision) for n in range(self.watchers)
        ]
        self.running = [
            Client(
                number,
                self.targets,
                self.record,
                writes=self.writes,
                pause_seconds=self.pause_seconds,
                seed=self.seed,
                value_bytes=self.value_bytes,
            )
            for number in range(self.clients)
        ]
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        failure: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop_clients()
        for watcher in self.watching:
            watcher.stop()
        if failure is None:
            for watcher in self.watching:
                watcher.join()

    def stop_clients(self) -> None:
        """Start no new calls, and wait for those in flight."""
        for client in self.running:
            client.stop()
        for client in self.running:
            client.join()

    def wait_writes(self, count: int, seconds: float) -> None:
        """Wait until `count` more writes are acknowledged."""
        began = time.monotonic()
        wait_until(
            lambda: len(self.record.acknowledged(began)) >= count,
            seconds,
            lambda: f"fewer than {count} writes: {self.record.errors()}",
        )

    def check(self, target: str) -> list[Event]:
        """After the last write, compare histories and watchers. Returns the history."""
        self.stop_clients()
        history = read_history(target, self.first_revision)
        self.record.check(history)
        head = history[-1].revision if history else 1
        with suppress(WaitTimeout):  # the comparison below says what is missing
            wait_until(
                lambda: all(w.seen >= head or w.problem for w in self.watching),
                WATCH_SETTLE_SECONDS,
            )
        for watcher in self.watching:
            assert not watcher.problem, f"watcher {watcher.number}: {watcher.problem}"
            assert watcher.events == history, difference(watcher, history)
        return history


def difference(watcher: Watcher, history: list[Event]) -> str:
    """The first event at which a watcher differs from the history."""
    pairs = itertools.zip_longest(watcher.events, history)
    at, (seen, real) = next((n, pair) for n, pair in enumerate(pairs) if pair[0] != pair[1])
    return (
        f"watcher {watcher.number}, resumed {watcher.resumed} times, saw {seen} as event {at} "
        f"instead of {real}; {len(watcher.events)} seen of {len(history)}"
    )


def read_history(target: str, first_revision: int = 2) -> list[Event]:
    """Every event under the prefix, from the first revision to the present."""
    with client(target) as etcd:
        head = etcd.list_prefix(PREFIX)
        last = max((kv.mod_revision for kv in head.kvs), default=0)
        found: list[Event] = []
        if not last:
            return found
        with etcd.watch_stream() as stream:
            stream.create(PREFIX, prefix_end(PREFIX), start_revision=first_revision)
            while not found or found[-1].revision < last:
                for event in stream.next().events:
                    value = None if event.type == event.DELETE else event.kv.value
                    found.append(Event(event.kv.mod_revision, event.kv.key, value))
    return found


@contextmanager
def client(target: str) -> Iterator[EtcdClient]:
    """A client of one member."""
    etcd = EtcdClient(target)
    try:
        yield etcd
    finally:
        etcd.close()


def put(target: str, key: bytes = b"key", value: bytes = b"value") -> int:
    """Returns the revision."""
    with client(target) as etcd:
        return etcd.put(key, value).header.revision


def put_when_serving(node: Launcher, key: bytes = b"key", seconds: float = 40.0) -> None:
    """Write at a node that may still be starting, or electing a leader."""

    def write() -> bool:
        put(node.target, key)
        return True

    wait_until(write, seconds, node.tail, ignoring=(grpc.RpcError,), every=0.2)
