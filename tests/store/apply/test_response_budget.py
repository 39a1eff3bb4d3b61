"""Responses are bounded in size, and are not created when no client waits for them."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.base.errors import AnswerTooLarge
from kvshim.base.requests import Txn, txn_of
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import txn as txn_module
from kvshim.store.apply.commands import decode_command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.txn import read_txn
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView
from tests.serving.api import ops
from tests.support.kv_responses import answer_of
from tests.support.plain_requests import ranged

VALUE = b"v" * 100


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store(Backend.open(tmp_path / "kv-1.db"))
    apply(store, put=rpc_pb2.PutRequest(key=b"a", value=VALUE))
    apply(store, put=rpc_pb2.PutRequest(key=b"b", value=VALUE))
    yield store
    store.close()


def apply(store: Store, bytes_max: int = 1_000, **operation: object) -> object:
    with store.write() as batch:
        command = decode_command(Command(**operation).SerializeToString())
        response = Applier(()).apply(batch, command, 1, 1, bytes_max).response
        return answer_of(command.kind, response)


def reading(*operations: rpc_pb2.RequestOp) -> Txn:
    return txn_of(txn(*operations))


def txn(*operations: rpc_pb2.RequestOp) -> rpc_pb2.TxnRequest:
    return rpc_pb2.TxnRequest(success=operations)


LISTS = {
    "list": ops.get(b"a", b"c"),
    "sorted": ops.get(b"a", b"c", sort_target=rpc_pb2.RangeRequest.VALUE),
    "keys": ops.txn(ops.get(b"a"), ops.get(b"b")),
    "put": ops.txn(ops.put(b"a", prev_kv=True), ops.put(b"b", prev_kv=True)),
    "delete": ops.delete(b"a", b"c", prev_kv=True),
}


@pytest.mark.parametrize("operation", LISTS.values(), ids=LISTS)
def test_too_large_response_is_an_error_and_txn_takes_effect(
    store: Store, operation: rpc_pb2.RequestOp
):
    request = txn(operation, ops.put(b"z"))
    assert isinstance(apply(store, 150, txn=request), AnswerTooLarge)
    assert store.revision == 4


@pytest.mark.parametrize("operation", LISTS.values(), ids=LISTS)
def test_response_within_budget_is_complete(store: Store, operation: rpc_pb2.RequestOp):
    response = apply(store, 400, txn=txn(operation, ops.put(b"z")))
    assert isinstance(response, rpc_pb2.TxnResponse)
    assert response.SerializeToString().count(VALUE) == 2


def test_response_without_waiting_client_is_not_read(store: Store, monkeypatch: pytest.MonkeyPatch):
    def read(*_: object) -> None:
        raise AssertionError("read")

    monkeypatch.setattr("kvshim.store.apply.response_budget.execute_range", read)
    monkeypatch.setattr(ReadView, "extent", read)
    apply(store, 0, txn=txn(ops.get(b"a"), ops.get(b"a", b"c"), ops.put(b"a", prev_kv=True)))
    assert store.revision == 4


def test_response_budget_covers_single_requests(store: Store):
    request = rpc_pb2.DeleteRangeRequest(key=b"a", range_end=b"c", prev_kv=True)
    assert isinstance(apply(store, 150, delete_range=request), AnswerTooLarge)
    with store.read() as view:
        assert execute_range(view, ranged(key=b"a", range_end=b"c")).count == 0


def test_read_only_txn_with_too_large_response_is_refused(
    store: Store, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(txn_module, "RESPONSE_BYTES_MAX", 300)
    with store.read() as view:
        assert (
            answer_of("txn", read_txn(view, reading(ops.get(b"a", b"c"))))
            .responses[0]
            .response_range.count
            == 2
        )
        with pytest.raises(AnswerTooLarge):
            read_txn(view, reading(ops.get(b"a", b"c"), ops.get(b"a", b"c")))
