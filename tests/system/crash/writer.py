"""A client that writes until its node is gone."""

import random
import threading

import grpc

from tests.support.grpc_client import EtcdClient
from tests.system.crash.ledger import Ledger, Ops, send


class Writer(threading.Thread):
    """Writes unique values, one after the other, until the server is gone."""

    def __init__(self, name: str, target: str, ledger: Ledger, rng: random.Random) -> None:
        super().__init__(name=name, daemon=True)
        self.target = target
        self.ledger = ledger
        self.rng = rng
        self.deletable: list[bytes] = []
        self.last_revision = 0

    def run(self) -> None:
        client = EtcdClient(self.target)
        try:
            number = 0
            while True:
                ops = self.some_ops(number)
                self.ledger.sent(ops)
                revision = send(client, ops)
                self.ledger.answered(ops, revision)
                assert revision > self.last_revision
                self.last_revision = revision
                self.deletable += [key for key, value in ops if value is not None]
                number += 1
        except grpc.RpcError:
            pass
        finally:
            client.close()

    def some_ops(self, number: int) -> Ops:
        key = f"{self.name}/{number}".encode()
        value = key + b"." * self.rng.choice([0, 100, 3_000])
        choice = self.rng.random()
        if choice < 0.1 and self.deletable:
            return ((self.deletable.pop(), None),)
        if choice < 0.3:
            return ((key + b"/a", value), (key + b"/b", value))
        return ((key, value),)
