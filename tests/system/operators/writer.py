"""Clients, and a record of their acknowledged writes. Every key is written once."""

import itertools
import threading
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import prefix_end
from tests.system.cluster.member import CHANNEL_OPTIONS

PREFIX = b"/operators/"
PUT_SECONDS_MAX = 2.0
LIST_SECONDS_MAX = 5.0


@dataclass(frozen=True, slots=True)
class Promise:
    """An acknowledged write: the store must hold this key at this revision for ever."""

    key: bytes
    revision: int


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
        request = pb.PutRequest(key=key, value=key.upper())
        answer = self._call(target, "KV/Put", request, pb.PutResponse, seconds)
        return Promise(key, answer.header.revision)

    def listed(self, target: str, *, serializable: bool) -> dict[bytes, int]:
        """The revision of each key that has its value. Raises `grpc.RpcError`."""
        request = pb.RangeRequest(
            key=PREFIX, range_end=prefix_end(PREFIX), serializable=serializable
        )
        answer = self._call(target, "KV/Range", request, pb.RangeResponse, LIST_SECONDS_MAX)
        return {kv.key: kv.mod_revision for kv in answer.kvs if kv.value == kv.key.upper()}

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
