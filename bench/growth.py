"""Shows what grows faster than the data: `python -m bench.growth [OBJECTS ...]`.

For each size, one node is filled, restarted, listed, compacted, backed up, restored and joined.
Prints CPU seconds and peak RSS of each step, summed over all processes of kvshim, and saves that
table for `bench.publish`. Blocking.
"""

import random
import resource
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from bench import page, report, usage
from bench.nodes import Nodes
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.member import Member

SIZES = (200_000, 2_000_000)
VALUE_BYTES = 100
BATCH = 125
PAGE = 500
SECONDS_MAX = 900.0
START, END = b"/registry/", b"/registry0"

Costs = dict[str, str]


def measure(objects: int, directory: Path) -> Costs:
    """The cost of each step, as text."""
    costs: Costs = {}
    backups = directory / "backups"
    backups.mkdir()
    with Nodes(directory) as nodes:
        node = nodes.found()
        with _step(costs, "create"):
            _put(node, range(objects))
        node.stop()
        with _step(costs, "start"):
            _start(node)
        with _step(costs, "list at once"), client(node.target) as etcd:
            request = pb.RangeRequest(key=START, range_end=END).SerializeToString()
            size = len(etcd.call_raw("etcdserverpb.KV/Range", request, timeout=SECONDS_MAX))
            assert size > objects * VALUE_BYTES
        with _step(costs, "list in pages, beside writes"):
            assert _list_in_pages(node) == objects
        with _step(costs, "update a tenth"):
            _put(node, random.Random(1).sample(range(objects), objects // 10))
        with _step(costs, "compact"), client(node.target) as etcd:
            compact = pb.CompactionRequest(revision=etcd.revision(), physical=True)
            etcd.call(
                "etcdserverpb.KV/Compact", compact, pb.CompactionResponse, timeout=SECONDS_MAX
            )
        node.stop()
        node.flags = [f"--backup-to={backups}"]
        _start(node)
        wait_until(lambda: next(backups.rglob("*.proved"), None), SECONDS_MAX, node.tail)
        _put(node, [0])
        with _step(costs, "verified full backup"):
            _run("backup", "now", f"--data-dir={node.data_dir}")
        with _step(costs, "restore"):
            _run("restore", f"--from={backups}", f"--data-dir={directory / 'new'}", "--rehearse")
        with _step(costs, "join (both nodes)"):
            _join(nodes, node)
    return costs


def _join(nodes: Nodes, first: Member) -> None:
    """Add a node, and wait until it has the data. Before that, `first` answers its clients."""
    source = wait_until(first.status, SECONDS_MAX, first.tail).header
    joiner = nodes.add(first)

    def has_copy() -> bool:
        status = joiner.status()
        if status is None or status.header.member_id == source.member_id:
            return False
        return status.header.revision >= source.revision

    wait_until(has_copy, SECONDS_MAX, joiner.tail, every=0.2)


def _start(node: Member) -> None:
    node.start("")
    _wait_for_data(node)


def _wait_for_data(node: Member) -> None:
    def has_data() -> bool | None:
        time.sleep(0.2)  # each request costs the node CPU time
        status = node.status()
        return True if status is not None and status.header.revision > 1 else None

    wait_until(has_data, SECONDS_MAX, node.tail)


def _run(*arguments: str) -> None:
    subprocess.run([KVSHIM, *arguments], check=True, stdout=subprocess.DEVNULL, timeout=SECONDS_MAX)


def _put(node: Member, numbers: Sequence[int]) -> None:
    with client(node.target) as etcd:
        for first in range(0, len(numbers), BATCH):
            request = pb.TxnRequest()
            for number in numbers[first : first + BATCH]:
                put = request.success.add().request_put
                put.key = b"/registry/pods/ns%d/%08d" % (number % 50, number)
                put.value = random.randbytes(VALUE_BYTES)
            etcd.call("etcdserverpb.KV/Txn", request, pb.TxnResponse, timeout=SECONDS_MAX)


def _list_in_pages(node: Member) -> int:
    with client(node.target) as etcd:
        key, count, revision = START, 0, etcd.revision()
        while kvs := etcd.range(key, END, limit=PAGE, revision=revision).kvs:
            key, count = kvs[-1].key + b"\0", count + len(kvs)
            etcd.put(b"/other")
        return count


def _cpu_seconds() -> float:
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    running = sum(usage.cpu_seconds(child.pid) for child in psutil.Process().children())
    return ended.ru_utime + ended.ru_stime + running


@contextmanager
def _step(costs: Costs, name: str) -> Iterator[None]:
    samples, done = [0], threading.Event()

    def sample() -> None:
        while not done.wait(0.05):
            with suppress(psutil.Error):  # a process that has just ended
                family = psutil.Process().children(recursive=True)
                samples.append(sum(process.memory_info().rss for process in family))

    before = _cpu_seconds()
    threading.Thread(target=sample).start()
    try:
        yield
    finally:
        done.set()
    costs[name] = f"{_cpu_seconds() - before:.1f} s, {max(samples) >> 20} MiB"
    print(f"{name}: {costs[name]}", file=sys.stderr)


def main() -> None:
    sizes = [int(word) for word in sys.argv[1:]] or SIZES
    columns = []
    for objects in sizes:
        with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
            columns.append(measure(objects, Path(directory)))
    rows = [[name, *(costs[name] for costs in columns)] for name in columns[0]]
    table = page.table([["CPU time and peak RSS", *(f"{n:,} objects" for n in sizes)], *rows])
    print(table)
    report.save_table("growth", table)


if __name__ == "__main__":
    main()
