"""A client that writes continuously, and a record of its acknowledged writes.

Every key is written once. The writer has its own thread. Any thread may read the record.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import prefix_end
from tests.system.cluster.member import CHANNEL_OPTIONS

PREFIX = b"/operators/"
PUT_SECONDS_MAX = 2.0
LIST_SECONDS_MAX = 5.0
CHANGE_SECONDS_MAX = 20.0
"""The server answers earlier: the result of a call without an answer would have to be found out."""

PAUSE_SECONDS = 0.02
JOIN_SECONDS_MAX = 10.0


@dataclass(frozen=True, slots=True)
class Promise:
    """An acknowledged write: the store must hold this key at this revision for ever."""

    key: bytes
    revision: int
    begun: float
    target: str


class Record:
    """Writes that were acknowledged, or seen by a linearizable read."""

    def __init__(self) -> None:
        self._promises: dict[bytes, Promise] = {}
        self._serial = itertools.count(1)
        self._lock = threading.Lock()

    def new_key(self) -> bytes:
        return PREFIX + b"%07d" % next(self._serial)

    def promised(self, promise: Promise) -> None:
        with self._lock:
            self._promises[promise.key] = promise

    def keys(self) -> frozenset[bytes]:
        with self._lock:
            return frozenset(self._promises)

    def since(self, moment: float) -> list[Promise]:
        """Writes that began after a moment (`time.monotonic`)."""
        with self._lock:
            return [each for each in self._promises.values() if each.begun > moment]

    def missing(self, revisions: dict[bytes, int], keys: Iterable[bytes]) -> list[Promise]:
        """Writes that a listing lacks, or has at another revision."""
        with self._lock:
            promises = [self._promises[key] for key in keys]
        return [each for each in promises if revisions.get(each.key) != each.revision]

    def keep_only(self, keys: frozenset[bytes]) -> None:
        """Forget the other keys: all disks that held them are gone."""
        with self._lock:
            self._promises = {k: each for k, each in self._promises.items() if k in keys}


class Clients:
    """Channels to the members, opened once. Any thread."""

    def __init__(self) -> None:
        self._channels: dict[str, grpc.Channel] = {}
        self._lock = threading.Lock()

    def put(self, target: str, key: bytes, seconds: float = PUT_SECONDS_MAX) -> Promise:
        """Write a key. Raises `grpc.RpcError`."""
        begun = time.monotonic()
        request = pb.PutRequest(key=key, value=key.upper())
        answer = self._call(target, "KV/Put", request, pb.PutResponse, seconds)
        return Promise(key, answer.header.revision, begun, target)

    def listed(self, target: str, *, serializable: bool) -> dict[bytes, int]:
        """The revision of each key that has its value. Raises `grpc.RpcError`."""
        request = pb.RangeRequest(
            key=PREFIX, range_end=prefix_end(PREFIX), serializable=serializable
        )
        answer = self._call(target, "KV/Range", request, pb.RangeResponse, LIST_SECONDS_MAX)
        return {kv.key: kv.mod_revision for kv in answer.kvs if kv.value == kv.key.upper()}

    def members(self, target: str, *, linearizable: bool) -> Sequence[pb.Member]:
        """The member list. Raises `grpc.RpcError`."""
        request = pb.MemberListRequest(linearizable=linearizable)
        method = "Cluster/MemberList"
        return list(self._call(target, method, request, pb.MemberListResponse).members)

    def add(self, target: str, peer_url: str) -> pb.Member:
        """Add a voter that is not started yet. Raises `grpc.RpcError`."""
        request = pb.MemberAddRequest(peerURLs=[peer_url])
        answer = self._call(
            target, "Cluster/MemberAdd", request, pb.MemberAddResponse, CHANGE_SECONDS_MAX
        )
        added: pb.Member = answer.member
        return added

    def remove(self, target: str, member_id: int) -> None:
        """Remove a member. Raises `grpc.RpcError`."""
        request = pb.MemberRemoveRequest(ID=member_id)
        self._call(
            target, "Cluster/MemberRemove", request, pb.MemberRemoveResponse, CHANGE_SECONDS_MAX
        )

    def close(self) -> None:
        for channel in self._channels.values():
            channel.close()

    def _call(
        self,
        target: str,
        method: str,
        request: Any,
        response_type: Any,
        seconds: float = LIST_SECONDS_MAX,
    ) -> Any:
        with self._lock:
            if target not in self._channels:
                self._channels[target] = grpc.insecure_channel(target, options=CHANNEL_OPTIONS)
            channel = self._channels[target]
        call = channel.unary_unary(
            "/etcdserverpb." + method,
            request_serializer=type(request).SerializeToString,
            response_deserializer=response_type.FromString,
        )
        return call(request, timeout=seconds)


class Writer:
    """Puts one key after the other, at each running member in turn. `targets` lists these."""

    def __init__(
        self, clients: Clients, record: Record, targets: Callable[[], Sequence[str]]
    ) -> None:
        self._targets = targets
        self._clients = clients
        self._record = record
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(JOIN_SECONDS_MAX)
        assert not self._thread.is_alive(), "the writer hangs"

    def _run(self) -> None:
        for turn in itertools.count():
            if self._stop.wait(PAUSE_SECONDS):
                return
            targets = self._targets()
            if not targets:
                continue
            try:
                put = self._clients.put(targets[turn % len(targets)], self._record.new_key())
            except grpc.RpcError:
                continue  # the result is unknown, so nothing is recorded
            self._record.promised(put)
