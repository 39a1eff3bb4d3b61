"""The time of the largest transactions is proportional to their operations."""

import time
from itertools import count
from pathlib import Path

from kvshim.base.requests import txn_of
from kvshim.base.rpc import EncodedResponse
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.validate import check_txn
from kvshim.store.apply.commands import Command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.serving.api import ops

OPS_MAX = 128
WIDTH = 16
"""Operations of each of three levels, within the limit of each path: 4,096 in all."""


def puts(**options: object) -> Command:
    """A transaction that puts one key for each innermost operation."""
    keys = count()

    def level(depth: int) -> list[rpc_pb2.RequestOp]:
        if depth == 0:
            return [ops.put(b"%05d" % next(keys), **options) for _ in range(WIDTH)]
        return [ops.txn(*level(depth - 1)) for _ in range(WIDTH)]

    return Command("txn", txn_of(rpc_pb2.TxnRequest(success=level(2))))


def test_txn_with_ignore_value_scales_with_its_operations(tmp_path: Path) -> None:
    store = Store(Backend.open(tmp_path / "kv-1.db"))
    seconds = []
    for command in (puts(value=b"v"), puts(ignore_value=True)):
        began = time.process_time()
        assert check_txn(command.request, OPS_MAX)
        with store.write() as batch:
            response = Applier(()).apply(batch, command, 1).response
        seconds.append(time.process_time() - began)
        assert isinstance(response, EncodedResponse)
    store.close()
    given, kept = seconds
    assert kept < 8 * given


def test_check_of_a_deep_txn_takes_no_longer_than_that_of_a_flat_one() -> None:
    keys = count()
    innermost = [ops.txn(*(ops.put(b"%05d" % next(keys)) for _ in range(40))) for _ in range(40)]
    seconds = []
    for depth in (1, 40):
        nested = ops.txn(*innermost)
        for _ in range(depth):
            nested = ops.txn(nested)
        request = txn_of(rpc_pb2.TxnRequest(success=[nested]))
        began = time.process_time()
        assert check_txn(request, OPS_MAX)
        seconds.append(time.process_time() - began)
    flat, deep = seconds
    assert deep < 4 * flat
