"""Runs one node under callgrind, and counts the instructions of all its threads for each request.

One client sends one request at a time. The count leaves out the kernel, and says nothing about
cache misses or about batches of concurrent requests.
"""

import itertools
import queue
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.instructions import slow_clock
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.memory import directory_in_memory
from tests.support.waiting import wait_until

KEYS = 10_000
PAGE_KEYS = 500
VALUE = bytes(range(256)) * 4
PREFIX = b"/registry/pods/"
RUNS = 3
ROUNDS = 3
COMMAND_SECONDS_MAX = 120

ENVIRONMENT = (
    "PYTHONHASHSEED=0",
    "PYTHONUTF8=1",  # or the node may execute Python again
    # valgrind counts each byte of `rep movsb`, so a chance copy would weigh too much.
    "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x40000000",
)


class Requests:
    """The counted requests, on a store like a small cluster's. Each checks its response."""

    def __init__(self, client: EtcdClient) -> None:
        self._client = client
        self._numbers = itertools.count()
        for first in range(0, KEYS, 100):
            puts = (pb.PutRequest(key=_key(n), value=VALUE) for n in range(first, first + 100))
            client.txn(pb.RequestOp(request_put=put) for put in puts)
        self._updated_at = client.put(_key(0), VALUE).header.revision
        self._renewal = pb.LeaseKeepAliveRequest(ID=client.grant(3600).ID)
        self._renewals: queue.SimpleQueue[pb.LeaseKeepAliveRequest | None] = queue.SimpleQueue()
        self._renewed = client.channel.stream_stream(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            request_serializer=pb.LeaseKeepAliveRequest.SerializeToString,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )(iter(self._renewals.get, None))

    def close(self) -> None:
        self._renewals.put(None)

    def put(self) -> None:
        self._client.put(b"/registry/events/%06d" % next(self._numbers), VALUE)

    def update(self) -> None:
        """kube-apiserver's update: a put, guarded by the key's revision."""
        key = _key(0)
        response = self._client.txn(
            [pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE))],
            compare=[pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=self._updated_at)],
            failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
        )
        assert response.succeeded
        self._updated_at = response.header.revision

    def get(self) -> None:
        assert self._client.range(_key(1)).kvs[0].value == VALUE

    def list_page(self) -> None:
        assert len(self._client.list_prefix(PREFIX, limit=PAGE_KEYS).kvs) == PAGE_KEYS

    def list_keys(self) -> None:
        assert len(self._client.list_prefix(PREFIX, keys_only=True).kvs) == KEYS

    def renew(self) -> None:
        self._renewals.put(self._renewal)
        assert next(self._renewed).TTL > 0


@dataclass(frozen=True, slots=True)
class Workload:
    """A kind of request, and how many of them make a round."""

    send: Callable[[Requests], None]
    requests: int


WORKLOADS: Mapping[str, Workload] = {
    "get": Workload(Requests.get, 256),
    "renewal": Workload(Requests.renew, 256),
    "list": Workload(Requests.list_page, 10),
    "keys-only-list": Workload(Requests.list_keys, 1),
    "put": Workload(Requests.put, 128),
    "update": Workload(Requests.update, 128),
}


class Callgrind:
    """Controls callgrind in a running process. Its profiles go to `directory`."""

    def __init__(self, pid: int, directory: Path) -> None:
        self._pid = pid
        self._directory = directory
        self._dumps = itertools.count(1)

    @staticmethod
    def launcher(directory: Path) -> list[str]:
        """The prefix of a command. Until `start`, the program runs uncounted and faster."""
        options = [f"--callgrind-out-file={directory}/profile", f"--vgdb-prefix={directory}/vgdb"]
        options.append("--vgdb-poll=200")
        return ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", *options]

    def start(self) -> None:
        self._command("instrumentation", "on")

    def count(self, work: Callable[[], None], times: int) -> int:
        """The process's instructions for one call of `work`, as the mean of `times` calls."""
        self._command("zero")
        for _ in range(times):
            work()
        self._command("dump")
        profile = (self._directory / f"profile.{next(self._dumps)}").read_text()
        (total,) = re.findall(r"(?m)^totals: (\d+)$", profile)
        return int(total) // times

    def _command(self, *words: str) -> None:
        vgdb = ["vgdb", f"--vgdb-prefix={self._directory}/vgdb", f"--pid={self._pid}"]
        vgdb.append("--max-invoke-ms=0")  # no ptrace: the node's timers wake it
        subprocess.run(
            [*vgdb, *words], check=True, capture_output=True, timeout=COMMAND_SECONDS_MAX
        )


def count_requests(python: Path) -> dict[str, int]:
    """Instructions per request of the kvshim that `python` imports: the least of all rounds.

    Cold caches and checkpoints add to a round. Collisions in Python's cache of attributes add up
    to 3 % to a whole run, depending on addresses, so each run has another layout of memory.
    """
    counts: dict[str, list[int]] = {name: [] for name in WORKLOADS}
    for layout in range(RUNS):
        with _counted_node(python, layout) as (node, callgrind, requests):
            for name, workload in WORKLOADS.items():
                _step_clock(node)
                send = partial(workload.send, requests)
                counts[name] += [callgrind.count(send, workload.requests) for _ in range(ROUNDS)]
    return {name: min(rounds) for name, rounds in counts.items()}


def _step_clock(node: Datastore) -> None:
    """Wait for the step, or it would end the deadline of the next request."""
    steps = node.log.read_text().count(slow_clock.STEPPED)
    node.send_signal(slow_clock.SIGNAL)
    wait_until(lambda: node.log.read_text().count(slow_clock.STEPPED) > steps, 60, node.tail)


@contextmanager
def _counted_node(python: Path, layout: int) -> Iterator[tuple[Datastore, Callgrind, Requests]]:
    directory = directory_in_memory("instructions-")
    program = [str(python), "-P", slow_clock.__file__, str(layout)]
    node = Datastore(Kind.KVSHIM, directory, program=program)
    node.launcher = ["env", "-u", "PYTHONPATH", *ENVIRONMENT, *Callgrind.launcher(directory)]
    try:
        node.start()
        with closing(EtcdClient(node.target)) as client, closing(Requests(client)) as requests:
            callgrind = Callgrind(node.pid, directory)
            callgrind.start()
            yield node, callgrind, requests
    finally:
        node.kill()
        shutil.rmtree(directory)


def _key(number: int) -> bytes:
    return PREFIX + b"default/web-%06d" % number
