"""A record of acknowledged puts, for tests that write each key once, and a thread that fills one.

Tests that also update or delete keys need a whole history: see tests/system/cluster/clients.py.
"""

import itertools
import threading
import time
from collections.abc import Container, Iterable, Sequence
from contextlib import ExitStack, closing

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import CALL_SECONDS_MAX, EtcdClient
from tests.support.launcher import Launcher


class Ledger:
    """Any thread may put. Call `keep_only` while none does."""

    def __init__(self) -> None:
        self.acknowledged: dict[bytes, int] = {}
        """The revision of each key."""
        self.times: dict[bytes, float] = {}
        """The Unix time of each acknowledgement, also of the keys that were forgotten since."""
        self._values: dict[bytes, bytes] = {}

    def put(
        self, etcd: EtcdClient, key: bytes, value: bytes, seconds: float = CALL_SECONDS_MAX
    ) -> None:
        """Write a new key. Raises `grpc.RpcError`: then it may or may not have been written."""
        request = pb.PutRequest(key=key, value=value)
        answer = etcd.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=seconds)
        self._values[key], self.times[key] = value, time.time()
        self.acknowledged[key] = answer.header.revision

    def lost(self, listing: pb.RangeResponse) -> list[bytes]:
        """The keys that a listing lacks, or has with another value or revision."""
        found = {pair.key: (pair.value, pair.mod_revision) for pair in listing.kvs}
        return [
            key
            for key, revision in self.acknowledged.copy().items()
            if found.get(key) != (self._values[key], revision)
        ]

    def keep_only(self, keys: Container[bytes]) -> None:
        """Forget the other keys, since they were deleted or may be lost."""
        for key in [key for key in self.acknowledged if key not in keys]:
            del self.acknowledged[key], self._values[key]


class Writer(Ledger):
    """Puts new keys at each node in turn. `keys` is a format for the attempt's number."""

    def __init__(
        self,
        nodes: Iterable[Launcher],
        number: int = 0,
        *,
        keys: bytes = b"",
        pace_seconds: float = 0.0,
        timeout_seconds: float = 8.0,
        retry_seconds: float = 0.01,
    ) -> None:
        super().__init__()
        self._number, self._keys = number, keys or b"%d/%%d" % number
        self._pace_seconds, self._retry_seconds = pace_seconds, retry_seconds
        self._timeout_seconds = timeout_seconds
        self._over = threading.Event()
        targets = [node.target for node in nodes]
        self._thread = threading.Thread(target=self._write, args=[targets], daemon=True)
        self.longest_gap = 0.0
        """In seconds, before an acknowledgement."""

    def start(self) -> None:
        self._thread.start()

    def end(self) -> None:
        self._over.set()
        self._thread.join()

    def _write(self, targets: Sequence[str]) -> None:
        with ExitStack() as stack:
            clients = [stack.enter_context(closing(EtcdClient(target))) for target in targets]
            last = time.monotonic()
            for attempt in itertools.count():
                etcd = clients[(self._number + attempt) % len(clients)]
                try:
                    self.put(etcd, self._keys % attempt, b"once", self._timeout_seconds)
                except grpc.RpcError:
                    pause = self._retry_seconds
                else:
                    now, pause = time.monotonic(), self._pace_seconds
                    self.longest_gap, last = max(self.longest_gap, now - last), now
                if self._over.wait(pause):
                    return
