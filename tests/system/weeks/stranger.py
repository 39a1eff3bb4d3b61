"""A client without a login, which must get nothing from a cluster with users. Three threads.

Its calls wait for the connection, so they are among the first that a starting member gets.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.system.weeks.client import PREFIX, watch_call
from tests.system.weeks.ledger import Ledger
from tests.system.weeks.verdicts import Broken

PAUSE_SECONDS = 0.25


class Stranger:
    def __init__(self, name: str, etcd: EtcdClient, ledger: Ledger) -> None:
        self._name, self._etcd, self._ledger = name, etcd, ledger

    def start(self) -> None:
        """Once authentication is enabled. It ends with the week."""
        for attempt in (self.read, self.write, self.watch):
            threading.Thread(target=self._repeat, args=(attempt,), daemon=True).start()

    def read(self) -> None:
        """Serializable, since a member answers that before it has caught up."""
        request = pb.RangeRequest(
            key=PREFIX, range_end=prefix_end(PREFIX), limit=1, serializable=True
        )
        response = self._etcd.call(
            "etcdserverpb.KV/Range", request, pb.RangeResponse, wait_for_ready=True
        )
        if response.kvs:
            self._report(f"returns {response.kvs[0].key}")

    def write(self) -> None:
        request = pb.PutRequest(key=b"/stranger")
        self._etcd.call("etcdserverpb.KV/Put", request, pb.PutResponse, wait_for_ready=True)
        self._report("accepts a write")

    def watch(self) -> None:
        """A member that is still empty may create it, but must never send it an event."""
        with watch_call(self._etcd, 0, wait_for_ready=True) as call:
            for response in call:
                if response.events:
                    self._report(f"sends an event of {response.events[0].kv.key}")
                if response.events or response.canceled:
                    return

    def _repeat(self, attempt: Callable[[], None]) -> None:
        while not self._ledger.violations:
            with suppress(grpc.RpcError):
                attempt()
            time.sleep(PAUSE_SECONDS)

    def _report(self, deed: str) -> None:
        if not self._ledger.may_lack_users:
            self._ledger.report(Broken.NO_LOGIN, self._name, f"{deed} without a login")
