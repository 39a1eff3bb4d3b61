"""Writes to front ends, and reads what they report."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from itertools import count

import grpc

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM


def last_words(end: FrontEnd) -> str:
    """The one sentence with which it ended."""
    lines = end.log.read_text(errors="replace").splitlines()
    assert not [line for line in lines if "Traceback" in line or LogEvent.STOP_FORCED in line]
    return next(line for line in reversed(lines) if line.startswith("kvshim: "))


class Writer(threading.Thread):
    """Puts each key once, at any front end that answers."""

    def __init__(self, ends: list[FrontEnd], number: int) -> None:
        super().__init__(daemon=True)
        self._ends = ends
        self._number = number
        self._over = threading.Event()
        self.acknowledged: dict[bytes, int] = {}
        self.longest_gap = 0.0

    def run(self) -> None:
        last = time.monotonic()
        clients: dict[str, EtcdClient] = {}
        for attempt in count():
            if self._over.is_set():
                break
            end = self._ends[(self._number + attempt) % len(self._ends)]
            client = clients.setdefault(end.target, EtcdClient(end.target))
            key = b"%d/%d" % (self._number, attempt)
            request = pb.PutRequest(key=key, value=b"once")
            try:
                answer = client.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=8.0)
            except grpc.RpcError:
                time.sleep(0.01)
                continue
            self.acknowledged[key] = answer.header.revision
            self.longest_gap = max(self.longest_gap, time.monotonic() - last)
            last = time.monotonic()
        for client in clients.values():
            client.close()

    def end(self) -> None:
        self._over.set()
        self.join()


def status(end: FrontEnd) -> tuple[int, dict]:
    command = [KVSHIM, "status", f"--data-dir={end.data_dir}", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, json.loads(done.stdout)
