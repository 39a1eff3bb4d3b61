"""A machine's client, which behaves like an API server: guarded writes, leases and a cache.

It has a thread each for requests, reads and the watch, and tells the ledger every answer.
"""

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from random import Random
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.system.cluster.member import CHANNEL_OPTIONS
from tests.system.weeks.ledger import Ledger, Listing, Version
from tests.system.weeks.verdicts import Broken

PREFIX = b"/registry/week.example/"
KEPT, UPDATED, DELETED = PREFIX + b"secrets/", PREFIX + b"nodes/", PREFIX + b"pods/"
RENEWED, EXPIRING = PREFIX + b"masterleases/", PREFIX + b"events/"
CALL_SECONDS = 3.0
PAUSE_SECONDS = 0.6
RENEWED_TTL, EXPIRING_TTL = 15, 3

_FOR_ROOT = ("Auth/", "Cluster/", "Maintenance/", "KV/Compact")
_serials = itertools.count()


class Distrusted(grpc.RpcError):
    """The answer is from a member that may not have noticed its damage yet."""

    def details(self) -> str:
        return "the member may be damaged"


def new_key(prefix: bytes) -> bytes:
    """Long, so that a few keys of one resource fill a page of the store."""
    return prefix + b"%05d" % next(_serials) + b"-name" * 20


def listing_of(response: pb.RangeResponse) -> Listing:
    return {kv.key: Version(kv.mod_revision, kv.value) for kv in response.kvs}


@contextmanager
def watch_call(etcd: EtcdClient, start_revision: int, **options: Any) -> Iterator[Any]:
    """The responses of a watch on all keys of the week, with previous values."""
    create = pb.WatchCreateRequest(
        key=PREFIX, range_end=prefix_end(PREFIX), start_revision=start_revision, prev_kv=True
    )
    call = etcd.channel.stream_stream(
        "/etcdserverpb.Watch/Watch",
        request_serializer=pb.WatchRequest.SerializeToString,
        response_deserializer=pb.WatchResponse.FromString,
    )(iter([pb.WatchRequest(create_request=create)]), **options)
    try:
        yield call
    finally:
        call.cancel()


def _version_of(kv: Any) -> Version | None:
    return Version(kv.mod_revision, kv.value) if kv.key else None


class Connection(EtcdClient):
    """Reconnects at once, and gives up on a call early. `root` makes an operator's calls."""

    def __init__(
        self,
        target: str,
        tls: grpc.ChannelCredentials | None = None,
        root: Connection | None = None,
    ) -> None:
        self.target, self._root = target, root
        options = list((dict(CHANNEL_OPTIONS) | {"grpc.min_reconnect_backoff_ms": 2000}).items())
        if tls:
            self.channel = grpc.secure_channel(target, tls, options)
        else:
            self.channel = grpc.insecure_channel(target, options)

    def call(self, method: str, request: Any, response_type: Any, **options: Any) -> Any:
        if self._root and method.removeprefix("etcdserverpb.").startswith(_FOR_ROOT):
            return self._root.call(method, request, response_type, **options)
        return super().call(method, request, response_type, **{"timeout": CALL_SECONDS, **options})

    def answers(self) -> bool:
        """Does it answer a read from its own store, which no ledger judges?"""
        with suppress(grpc.RpcError):
            self.range(b"any", serializable=True)
            return True
        return False

    def refusal(self, method: str, request: Any) -> str:
        """Make an operator's call, such as `Cluster/MemberAdd`. Returns its error, or ""."""
        try:
            (self._root or self).call_raw(f"etcdserverpb.{method}", request.SerializeToString())
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"
        return ""


class Client:
    """Its requests raise `grpc.RpcError`. `distrusts` gets its name and a member's id."""

    def __init__(
        self, name: str, etcd: Connection, ledger: Ledger, distrusts: Callable[[str, int], bool]
    ) -> None:
        self.name, self.etcd = name, etcd
        self.cache: dict[bytes, Version] = {}
        self.has_watched = False
        self._ledger, self._distrusts = ledger, distrusts
        self._random = Random(name)
        self._cached_revision = 0
        self._lease: tuple[int, bytes] | None = None
        self._watch_call: Any = None
        self._threads: dict[Callable[[], None], tuple[threading.Thread, threading.Event]] = {}

    def start(self) -> None:
        for work in {self._request, self._read, self._watch} - set(self._threads):
            stop = threading.Event()
            thread = threading.Thread(target=self._repeat, args=(work, stop), daemon=True)
            self._threads[work] = thread, stop
            thread.start()

    def stop_writing(self) -> None:
        self._end(self._request, self._read)

    def stop(self) -> None:
        """Also forget the cache, like an API server that is restarted."""
        self._end(self._request, self._read, self._watch)
        self._cached_revision, self._lease = 0, None

    def create(self, prefix: bytes = KEPT, seconds: float = CALL_SECONDS) -> bytes:
        key = new_key(prefix)
        self._write(key, self._ledger.new_value(key), 0, seconds=seconds)
        return key

    def update(self) -> None:
        key = UPDATED + b"%d" % self._random.randrange(6)
        self._write(key, self._ledger.new_value(key), self.cache.get(key, (0,))[0])

    def add_event(self) -> None:
        """A key whose lease nobody renews."""
        self._create_leased(EXPIRING, EXPIRING_TTL)

    def list(self, prefix: bytes = PREFIX) -> Listing:
        return self._list(prefix)[0]

    def skipped(self) -> Sequence[bytes]:
        """The keys whose events the watch has passed over. Waiting would not bring them."""
        revision = self._cached_revision - 1  # the last one may have further events
        return self._ledger.outdated(PREFIX, self.cache.copy(), revision)

    def _list(self, prefix: bytes) -> tuple[Listing, int]:
        floor = self._ledger.revision
        response = self.etcd.list_prefix(prefix)
        for kv in response.kvs:
            self._ledger.check_value(self.name, kv.key, kv.value)
        listing, revision = listing_of(self._trusted(response)), response.header.revision
        self._ledger.listed(self.name, prefix, listing, revision, floor)
        return listing, revision

    def _write(
        self,
        key: bytes,
        value: bytes | None,
        guard: int,
        lease: int = 0,
        seconds: float = CALL_SECONDS,
    ) -> None:
        if value is None:
            delete = pb.DeleteRangeRequest(key=key, prev_kv=True)
            operation = pb.RequestOp(request_delete_range=delete)
        else:
            put = pb.PutRequest(key=key, value=value, lease=lease, prev_kv=True)
            operation = pb.RequestOp(request_put=put)
        unchanged = pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=guard)
        get = pb.RequestOp(request_range=pb.RangeRequest(key=key))
        floor = self._ledger.revision
        request = pb.TxnRequest(compare=[unchanged], success=[operation], failure=[get])
        response = self.etcd.call("etcdserverpb.KV/Txn", request, pb.TxnResponse, timeout=seconds)
        revision = self._trusted(response).header.revision
        if response.succeeded:
            self._ledger.wrote(self.name, key, Version(revision, value), guard=guard, floor=floor)
            (done,) = response.responses
            (previous,) = done.response_delete_range.prev_kvs or [done.response_put.prev_kv]
            self._ledger.replaced(self.name, key, _version_of(previous), revision)
        else:
            current = listing_of(response.responses[0].response_range)
            self._ledger.listed(self.name, key, current, revision, floor)

    def _trusted(self, response: Any) -> Any:
        if self._distrusts(self.name, response.header.member_id):
            raise Distrusted
        return response

    # -- the threads

    def _repeat(self, work: Callable[[], None], stop: threading.Event) -> None:
        while not stop.wait(PAUSE_SECONDS):
            with suppress(grpc.RpcError):
                work()

    def _end(self, *works: Callable[[], None]) -> None:
        ending = {work: self._threads.pop(work) for work in works if work in self._threads}
        for _, stop in ending.values():
            stop.set()
        for work, (thread, _) in ending.items():
            while thread.is_alive():
                if work == self._watch and self._watch_call is not None:
                    self._watch_call.cancel()
                thread.join(0.1)

    def _request(self) -> None:
        requests = (self.update, self._churn, self._renew, self.create, self.list, self.add_event)
        self._random.choices(requests, (8, 4, 4, 1, 1, 1))[0]()

    def _read(self) -> None:
        """Also while a write hangs, so that a member which is cut off or paused has a read."""
        self.list(UPDATED)

    def _churn(self) -> None:
        if len(pods := self.list(DELETED)) < 5:
            self.create(DELETED)
        else:
            self._ledger.may_vanish(key := min(pods), 0)
            self._write(key, None, pods[key].revision)

    def _renew(self) -> None:
        self._lease = self._lease or self._create_leased(RENEWED, RENEWED_TTL)
        (lease, key), sent = self._lease, time.monotonic()
        for response in self.etcd.keep_alive(lease, seconds=CALL_SECONDS):
            if self._trusted(response).TTL > 0:
                self._ledger.may_vanish(key, sent + response.TTL)
            else:
                self._lease = None

    def _create_leased(self, prefix: bytes, ttl: int) -> tuple[int, bytes]:
        key = new_key(prefix)
        self._ledger.may_vanish(key, time.monotonic() + ttl)
        lease = self.etcd.grant(ttl).ID
        self._write(key, self._ledger.new_value(key), 0, lease)
        return lease, key

    def _watch(self) -> None:
        """Like etcd's client, resume a broken stream, and list again only if it is cancelled."""
        if not self._cached_revision:
            listing, revision = self._list(PREFIX)
            self.cache, self._cached_revision = dict(listing), revision
        with watch_call(self.etcd, self._cached_revision + 1) as self._watch_call:
            for response in self._watch_call:
                if self._trusted(response).canceled:
                    self._cached_revision = 0
                    return
                self.has_watched = True
                for event in response.events:
                    self._apply(event)

    def _apply(self, event: Any) -> None:
        key, is_put = event.kv.key, event.type == event.PUT
        version = Version(event.kv.mod_revision, event.kv.value if is_put else None)
        self._ledger.saw(self.name, key, version)
        self._check_previous(key, _version_of(event.prev_kv), version.revision)
        if is_put:
            self.cache[key] = version
        else:
            self.cache.pop(key, None)
        self._cached_revision = version.revision

    def _check_previous(self, key: bytes, previous: Version | None, revision: int) -> None:
        cached = self.cache.get(key)
        if cached and not previous:
            try:
                self.etcd.range(key, revision=revision - 1, serializable=True)
            except grpc.RpcError:
                return  # as in etcd, an event lacks a previous value that is compacted
        self._ledger.replaced(self.name, key, previous, revision)
        if previous and previous != cached:
            text = f"has sent no event of {key} at {previous.revision}"
            self._ledger.report(Broken.CACHE, self.name, text, revision)
