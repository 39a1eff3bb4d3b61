"""The objects of a large cluster, and its ten writes a second. The same in every run. Blocking."""

import base64
import random
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, prefix_end

RESOURCES = {
    b"/registry/configmaps/": (30, range(400, 3000)),
    b"/registry/events/": (35, range(500, 900)),
    b"/registry/example.test/reports/": (20, range(3000, 27_000)),
    b"/registry/jobs/": (25, range(1500, 4000)),
    b"/registry/pods/": (25, range(3000, 12_000)),
    b"/registry/replicasets/": (40, range(1500, 5000)),
    b"/registry/secrets/": (4, range(2000, 60_000)),
}
"""The number of objects in a MiB of store, and their sizes."""
LEASES = [(b"/registry/leases/kube-node-lease/node-%02d" % number, 500) for number in range(50)]
RENEWALS_PER_SECOND = 7
UPDATES_PER_SECOND = 3
"""Each object has the same chance, which is the worst case for a cache."""
COMPACTION_SECONDS = 300
PAGE_KEYS = 500
TXN_PUTS = 64
IN_FLIGHT = 32
JOB_SECONDS_MAX = 3600.0

Object = tuple[bytes, int]
"""A key, and the size of its values."""


class Workload:
    """A client of a store of about `mib`."""

    def __init__(self, etcd: EtcdClient, mib: int) -> None:
        self._etcd = etcd
        self._chance = chance = random.Random(mib)
        self.objects = [
            (b"%sns-%02d/app-%012x" % (prefix, chance.randrange(50), chance.getrandbits(48)), size)
            for prefix, (count, sizes) in RESOURCES.items()
            for size in chance.choices(sizes, k=count * mib)
        ]
        chance.shuffle(self.objects)
        fields = [b'"f:%s":{},' % chance.randbytes(4).hex().encode() for _ in range(24)]
        self._common = b"".join(chance.choices(fields, k=4000))
        chance.seed(etcd.revision())

    def create(self) -> None:
        self._put_in_bulk(self.objects)

    def age(self) -> None:
        """Rewrite 30 % of the objects between compactions, so that pages are reused."""
        for _ in range(10):
            self._put_in_bulk(self._chance.sample(self.objects, len(self.objects) * 3 // 100))
            self.compact(self._etcd.revision())

    def renew_leases(self, count: int) -> None:
        self._send([lease] for lease in self._chance.choices(LEASES, k=count))

    def write(self, seconds: float) -> int:
        """Make this time's writes at once, a transaction for each second. Returns the revision."""
        some = self._chance.sample
        self._send(
            some(LEASES, RENEWALS_PER_SECOND) + some(self.objects, UPDATES_PER_SECOND)
            for _ in range(round(seconds))
        )
        return int(self._etcd.revision())

    def live(self, seconds: float) -> None:
        """Write, and compact as an API server does: every five minutes, what is that old."""
        rounds, rest = divmod(seconds, COMPACTION_SECONDS)
        for _ in range(int(rounds)):
            revision = self.write(1)
            self.write(COMPACTION_SECONDS - 1)
            self.compact(revision)
        self.write(rest)

    def compact(self, revision: int) -> None:
        request = pb.CompactionRequest(revision=revision, physical=True)
        self.call("KV/Compact", request, pb.CompactionResponse)

    def list_all(self, *, keys_only: bool) -> None:
        """List each resource in pages, at one revision."""
        found, revision = 0, self._etcd.revision()
        for prefix in RESOURCES:
            request = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix), limit=PAGE_KEYS)
            request.revision, request.keys_only = revision, keys_only
            while True:
                page = self.call("KV/Range", request, pb.RangeResponse)
                found += len(page.kvs)
                if not page.more:
                    break
                request.key = page.kvs[-1].key + b"\0"
        assert found == len(self.objects), f"listed {found} of {len(self.objects)} objects"

    def call(self, method: str, request: object, response_type: type) -> Any:  # noqa: ANN401
        """A call that may read the whole store."""
        name = f"etcdserverpb.{method}"
        return self._etcd.call(name, request, response_type, timeout=JOB_SECONDS_MAX)

    def _send(self, transactions: Iterable[Sequence[Object]]) -> None:
        calls: deque[Any] = deque()
        for objects in transactions:
            request = pb.TxnRequest()
            for key, size in objects:
                request.success.add(request_put={"key": key, "value": self._value(key, size)})
            calls.append(self._etcd.call_later("etcdserverpb.KV/Txn", request, pb.TxnResponse))
            if len(calls) == IN_FLIGHT:
                calls.popleft().result()
        for call in calls:
            call.result()

    def _put_in_bulk(self, objects: Sequence[Object]) -> None:
        for first in range(0, len(objects), TXN_PUTS):
            self._send([objects[first : first + TXN_PUTS]])

    def _value(self, key: bytes, size: int) -> bytes:
        """A tenth is unique, or all of a secret. That decides the size of a backup."""
        unique = size if b"/secrets/" in key else size // 10
        text = base64.b64encode(self._chance.randbytes(unique * 3 // 4))
        start = self._chance.randrange(16) * 2048
        return text + self._common[start : start + size - len(text)]
