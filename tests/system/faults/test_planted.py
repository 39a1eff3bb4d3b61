"""A node with a failure at any step of its start, work and end serves, or ends with a reason.

`tests.system.faults.planted` counts the steps and lets one fail. Afterwards another node serves the
same directory, with all acknowledged writes.
"""

import random
import shutil
import signal
import sys
from dataclasses import dataclass
from pathlib import Path

import grpc
import pytest

from kvshim.base.advice import STEP_PREFIX
from kvshim.logs import LogEvent
from kvshim.pb.etcd.rpc_pb2 import PutRequest, PutResponse, RangeRequest, RangeResponse
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports
from tests.support.process import START_SECONDS_MAX, Server, ServerError
from tests.support.waiting import WaitTimeout, wait_until

END_SECONDS_MAX = 12.0
"""Limits to serve or end after a failure, and to end on a signal. A node gives itself 10 s."""

CALL_SECONDS_MAX = 2.0
KEYS = 50
QUICK = 3
LONG = 20


@dataclass(slots=True)
class Run:
    """One run with a planted failure."""

    code: int
    output: str
    report: str

    @property
    def served(self) -> bool:
        return LogEvent.READY in self.output

    def count(self, moment: str) -> int:
        """The number of steps up to a moment in the report."""
        return next(int(line.split()[1]) for line in self.report.splitlines() if moment in line)


class Place:
    """A data directory, and the address on which it is served."""

    def __init__(self, directory: Path, data: Path) -> None:
        self._directory = directory
        self.target = f"127.0.0.1:{free_ports(1)[0]}"
        self.written = {b"key-%d" % number for number in range(KEYS)}
        shutil.copytree(data, directory / "data", ignore=shutil.ignore_patterns("*.sock"))

    def run(self, kind: str, number: int) -> Run:
        """Start the node, work for a moment and stop it, while step `number` fails."""
        url = f"http://{self.target}"
        report, log = self._directory / f"report-{number}", self._directory / f"log-{number}"
        command = [
            sys.executable,
            "-m",
            "tests.system.faults.planted",
            kind,
            str(number),
            str(report),
        ]
        command += [f"--data-dir={self._directory}/data", f"--listen-client-urls={url}"]
        command += [f"--advertise-client-urls={url}"]
        node = Server(log)
        node.spawn(command, cwd=REPOSITORY)

        def has_settled() -> bool:
            return not node.running or LogEvent.READY in log.read_text()

        try:
            wait_until(lambda: has_settled() or report.exists(), START_SECONDS_MAX, node.tail)
            wait_until(has_settled, END_SECONDS_MAX, node.tail)
            if node.running:
                self._work()
                node.send_signal(signal.SIGTERM)
            code = node.wait_exit(END_SECONDS_MAX)
        except (WaitTimeout, ServerError) as failure:
            pytest.fail(f"{kind} {number} neither works nor ends: {failure}")
        finally:
            node.kill()
        return Run(code, log.read_text(), report.read_text() if report.exists() else "")

    def _work(self) -> None:
        """Write and read. The planted failure may occur meanwhile."""
        client = EtcdClient(self.target)
        try:
            put = PutRequest(key=b"during-%d" % len(self.written), value=b"x")
            client.call("etcdserverpb.KV/Put", put, PutResponse, timeout=CALL_SECONDS_MAX)
            self.written.add(put.key)
            listing = RangeRequest(key=b"\0", range_end=b"\0", keys_only=True)
            listed = client.call(
                "etcdserverpb.KV/Range", listing, RangeResponse, timeout=CALL_SECONDS_MAX
            )
        except grpc.RpcError:
            return
        finally:
            client.close()
        assert self.written <= {kv.key for kv in listed.kvs}


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of a killed node, so that the next start has entries to apply."""
    directory = tmp_path_factory.mktemp("written")
    with Datastore(Kind.KVSHIM, directory) as store:
        client = EtcdClient(store.target)
        for number in range(KEYS):
            client.put(b"key-%d" % number, b"value")
        client.close()
        store.kill()
    return directory / "data"


def try_step(directory: Path, data: Path, kind: str, number: int) -> None:
    place = Place(directory, data)

    run = place.run(kind, number)

    failed = next((line for line in run.report.splitlines() if line.startswith("failed")), "")
    told = f"{kind} {number} {failed}: exit code {run.code}\n{run.output}"
    assert not any(line.startswith("Traceback") for line in run.output.splitlines()), told
    if run.code == 0:
        assert run.served, told
    else:
        *_, reason = (line for line in run.output.splitlines() if not line.startswith(STEP_PREFIX))
        assert reason.startswith("kvshim: "), told
    again = place.run(kind, 0)
    assert again.served, f"{told}\nand again:\n{again.output}"
    assert again.code == 0, f"{told}\nand again:\n{again.output}"


@pytest.mark.timeout(400)  # up to 41 starts, each with limits of its own
@pytest.mark.long
@pytest.mark.parametrize(
    "steps", [QUICK, pytest.param(LONG, marks=pytest.mark.nightly(part="clusters"))]
)
@pytest.mark.parametrize("kind", ["resources", "calls"])
def test_node_with_a_planted_fault_serves_or_ends_with_a_reason(
    tmp_path: Path, data: Path, kind: str, steps: int, seed: int
) -> None:
    whole = Place(tmp_path / "whole", data).run(kind, 0)
    for number in random.Random(seed).sample(range(1, whole.count("ended")), steps):
        try_step(tmp_path / str(number), data, kind, number)
