"""Writes to front ends, and reads what they report."""

import json
import subprocess
import threading
import time
from collections.abc import Sequence
from itertools import count

import grpc

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd
from tests.support.grpc_client import EtcdClient
from tests.support.launcher import Launcher
from tests.support.program import KVSHIM


def last_words(end: FrontEnd) -> str:
    """The one sentence with which it ended."""
    lines = end.log.read_text(errors="replace").splitlines()
    assert not [line for line in lines if "Traceback" in line or LogEvent.STOP_FORCED in line]
    return next(line for line in reversed(lines) if line.startswith("kvshim: "))


class Writer(threading.Thread):
    """Puts each key once, at any node that answers. `keys` is a format for the attempt's number."""

    def __init__(
        self,
        nodes: Sequence[Launcher],
        number: int = 0,
        *,
        keys: bytes = b"",
        timeout_seconds: float = 8.0,
        retry_seconds: float = 0.01,
    ) -> None:
        super().__init__(daemon=True)
        self._targets = [node.target for node in nodes]
        self._number = number
        self._keys = keys or b"%d/%%d" % number
        self._timeout_seconds = timeout_seconds
        self._retry_seconds = retry_seconds
        self._over = threading.Event()
        self.acknowledged: dict[bytes, int] = {}
        self.longest_gap = 0.0

    def run(self) -> None:
        clients = [EtcdClient(target) for target in self._targets]
        last = time.monotonic()
        for attempt in count():
            if self._over.is_set():
                break
            client = clients[(self._number + attempt) % len(clients)]
            key = self._keys % attempt
            request = pb.PutRequest(key=key, value=b"once")
            try:
                answer = client.call(
                    "etcdserverpb.KV/Put", request, pb.PutResponse, timeout=self._timeout_seconds
                )
            except grpc.RpcError:
                time.sleep(self._retry_seconds)
                continue
            self.acknowledged[key] = answer.header.revision
            self.longest_gap = max(self.longest_gap, time.monotonic() - last)
            last = time.monotonic()
        for client in clients:
            client.close()

    def end(self) -> None:
        self._over.set()
        self.join()


def status(end: FrontEnd) -> tuple[int, dict]:
    command = [KVSHIM, "status", f"--data-dir={end.data_dir}", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, json.loads(done.stdout)
