"""`python -m bench.demo_backup` (`make demo-backup`): restores a destroyed cluster.

Three nodes under load back up to a folder. All are killed and their disks wiped. `kvshim restore`
and the two join commands that it prints then rebuild the cluster as of a chosen second, and each
key is compared with the value that it had at that time.
"""

import itertools
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from bench.demo import run_demo
from bench.nodes import Nodes, kvshim
from kvshim.base.text import utc
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.process import StartError
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.member import CHANNEL_OPTIONS, Member

KEYS = 300
PACE_SECONDS = 0.005
BEFORE_SECONDS, AFTER_SECONDS = 15.0, 10.0
COPY_SECONDS = 8
SECONDS_MAX = 60.0
PRECISION_SECONDS = 2.0
"""Covers the interval between two restore points, plus a follower's response time."""

_JOIN = re.compile(r"^  kvshim join (\S+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Write:
    """An acknowledged write. Times are Unix seconds."""

    key: bytes
    value: int
    begun: float
    ended: float


@dataclass
class Load:
    """Writes unique values to one member until it is stopped."""

    target: str
    writes: list[Write] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def end(self) -> None:
        self._stop.set()
        self._thread.join(SECONDS_MAX)

    def _run(self) -> None:
        with grpc.insecure_channel(self.target, options=CHANNEL_OPTIONS) as channel:
            put = channel.unary_unary(
                "/etcdserverpb.KV/Put",
                request_serializer=pb.PutRequest.SerializeToString,
                response_deserializer=pb.PutResponse.FromString,
            )
            for value in itertools.count(1):
                if self._stop.wait(PACE_SECONDS):
                    return
                key, begun = b"/load/%03d" % (value % KEYS), time.time()
                try:
                    put(pb.PutRequest(key=key, value=b"%d" % value), timeout=SECONDS_MAX)
                except grpc.RpcError:
                    return
                self.writes.append(Write(key, value, begun, time.time()))


def form(nodes: Nodes) -> None:
    first = nodes.found()
    for _ in range(2):
        nodes.wait_joined(nodes.add(first))
    nodes.wait_voters(3)


def destroy(nodes: Nodes) -> None:
    for member in nodes.members:
        member.kill()
        shutil.rmtree(member.directory)


def restore(nodes: Nodes, place: Path, at: str) -> Sequence[Member]:
    """Run `kvshim restore`, then two of the join commands that it prints."""
    first = nodes.prepared()
    peer = f"127.0.0.1:{first.peer_port}"
    told = ["restore", f"--from={place}", f"--at={at}", f"--address={peer}"]
    print(f"$ kvshim {' '.join(told)} --data-dir=... --start")
    first.directory.mkdir(parents=True)
    with (first.directory / "restore.log").open("wb") as log:
        done = subprocess.run(
            [str(KVSHIM), *told, f"--data-dir={first.data_dir}"],
            stdout=log,
            stderr=subprocess.STDOUT,
            timeout=SECONDS_MAX,
            check=False,
        )
    said = (first.directory / "restore.log").read_text()
    if done.returncode:
        raise StartError(said)
    print(said)
    first.start("")
    wait_until(first.status, SECONDS_MAX, nodes.log_tails)
    for word in _JOIN.findall(said):
        joining = nodes.prepared()
        joining.join_word = word
        print(f"$ kvshim join {word.partition('#')[0]}#...")
        joining.start("")
    return nodes.members


def content(at: Member) -> dict[bytes, int]:
    with client(at.target) as etcd:
        request = pb.RangeRequest(key=b"/load/", range_end=b"/load0")
        answer = etcd.call("etcdserverpb.KV/Range", request, pb.RangeResponse)
        return {pair.key: int(pair.value) for pair in answer.kvs}


def compare(found: dict[bytes, int], writes: Sequence[Write], at: float) -> None:
    """Check that each key has the value that it had at that time, to within two seconds."""
    values = {write.value: write for write in writes}
    for write in writes:
        if write.ended < at - PRECISION_SECONDS:
            assert found.get(write.key, 0) >= write.value, f"{write} is lost"
    late = [values[value] for value in found.values() if values[value].begun > at]
    assert not late, f"{late[0]} is of later"


def demonstrate(directory: Path) -> None:
    place = directory / "backups"
    place.mkdir()
    flags = (f"--backup-to={place}", f"--backup-copy-interval={COPY_SECONDS}s")
    with Nodes(directory / "old", flags=flags) as nodes:
        form(nodes)
        load = Load(nodes.members[1].target)
        time.sleep(BEFORE_SECONDS)
        at = float(int(time.time()))
        time.sleep(AFTER_SECONDS)
        print(f"\n$ kvshim status\n{kvshim('status', nodes.members[0].data_dir)}")
        destroy(nodes)
        load.end()
    text = utc(at)
    print(f"{len(load.writes)} writes were acknowledged. All nodes are killed, their disks wiped.")
    began = time.monotonic()
    with Nodes(directory / "new", flags=flags) as nodes:
        restore(nodes, place, text)
        nodes.wait_voters(3, SECONDS_MAX)
        print(f"Three nodes vote again, {time.monotonic() - began:.1f} s after the first command.")
        found = content(nodes.members[2])
        compare(found, load.writes, at)
        print(f"All {len(found)} keys hold what they held at {text}.")
        print(f"\n$ kvshim status\n{kvshim('status', nodes.members[0].data_dir)}")


if __name__ == "__main__":
    run_demo("demo-backup", demonstrate)
