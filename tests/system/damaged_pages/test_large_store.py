"""A running node rebuilds a store of 600 MiB from its own rows. `-s` prints the figures."""

import random
import time
from contextlib import closing, suppress
from itertools import pairwise
from pathlib import Path

import grpc
import psutil
import pytest

from bench.usage import peak_mib
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.repairs import recorded_repairs
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.page_damage import PAGE_BYTES, page_roles
from tests.support.process import http_get
from tests.support.waiting import repeating, wait_until
from tests.system.damaged_pages.original import overwrite, store_file
from tests.system.damaged_pages.way_back import health_of, scrub

GROUPS, KEYS_PER_GROUP, VALUE_BYTES = 750, 100, 8000
LEASE_SECONDS = 5
PROBE_SECONDS = 15
"""The timeout of kubeadm's liveness probe."""
GROWTH_MIB_MAX = 100


def group(number: int) -> dict[bytes, bytes]:
    rng = random.Random(number)
    keys = (b"/%03d/%03d" % (number, each) for each in range(KEYS_PER_GROUP))
    return {key: rng.randbytes(VALUE_BYTES) for key in keys}


def fill(node: Datastore) -> None:
    with node, closing(EtcdClient(node.target)) as client:
        for number in range(GROUPS):
            puts = (pb.PutRequest(key=key, value=value) for key, value in group(number).items())
            client.txn(pb.RequestOp(request_put=put) for put in puts)


def require_all_groups(client: EtcdClient) -> None:
    for number in range(GROUPS):
        found = {pair.key: pair.value for pair in client.list_prefix(b"/%03d/" % number).kvs}
        assert found == group(number)


def cpu_seconds(node: Datastore) -> float:
    return sum(psutil.Process(node.pid).cpu_times()[:2])


class Clients:
    """A writer, the holder of a lease, and the kubelet's liveness probe."""

    def __init__(self, node: Datastore, client: EtcdClient) -> None:
        self._node, self._client = node, client
        self.lease = client.grant(LEASE_SECONDS).ID
        client.put(b"/leased", lease=self.lease)
        self.written_at = {b"/leased": time.monotonic()}

    def write(self) -> None:
        key = b"/written/%d" % len(self.written_at)
        with suppress(grpc.RpcError):
            self._client.put(key)
            self.written_at[key] = time.monotonic()

    def renew(self) -> None:
        assert self._client.keep_alive(self.lease)[0].TTL == LEASE_SECONDS

    def probe(self) -> None:
        status, body = http_get(f"{self._node.metrics_url}/livez", PROBE_SECONDS)
        assert status == 200, body


@pytest.mark.nightly(part="damaged-pages")
@pytest.mark.timeout(1200)
def test_large_store_is_rebuilt_in_bounded_memory_while_the_node_stays_live(tmp_path: Path) -> None:
    fill(node := Datastore(Kind.KVSHIM, tmp_path))
    path = store_file(node)
    size_mib = path.stat().st_size >> 20
    interior = [at for at, role in page_roles(path).items() if role == "history interior"]

    with node, closing(EtcdClient(node.target)) as client:
        clients = Clients(node, client)
        with (
            repeating(clients.write, 0.1),
            repeating(clients.renew, 1),
            repeating(clients.probe, 1),
        ):
            # When a read meets a dead interior page, below which only a scan finds the rows
            overwrite(path, interior[2], bytes(PAGE_BYTES))
            with pytest.raises(grpc.RpcError):
                require_all_groups(client)
            before_mib, cpu_before = peak_mib(node.pid), cpu_seconds(node)
            wait_until(
                lambda: any(each.action for each in recorded_repairs(node.data_dir)),
                600,
                node.tail,
                every=0.5,
            )
            cpu = cpu_seconds(node) - cpu_before
            after_mib, written = peak_mib(node.pid), len(clients.written_at)
            wait_until(lambda: len(clients.written_at) > written + 10, 60, node.tail)
            # Then nothing is lost
            require_all_groups(client)
            assert [key for key in list(clients.written_at) if not client.range(key).kvs] == []
        client.compact(client.revision(), physical=True)
        assert health_of(node).can_write
    assert scrub(node) == ""

    pause = max(later - at for at, later in pairwise(clients.written_at.values()))
    print(f"{size_mib} MiB: writes paused for {pause:.1f} s, the node used {cpu:.1f} s of CPU")
    print(f"peak memory: {before_mib:.0f} MiB before the repair, {after_mib:.0f} MiB after it")
    assert after_mib - before_mib < GROWTH_MIB_MAX
