"""Txn: decides the branches, checks all selected operations, then runs them.

Every check runs before the first write, on the state before the transaction. Only the selected
branches are checked (etcd `server/etcdserver/txn/txn.go`). A read-only transaction runs on any
view; one that writes runs in a batch, possibly on the event loop: it must not block.
"""

from typing import Final

from kvshim.base.errors import AnswerTooLarge, FutureRevision, KeyNotFound, RevisionCompacted
from kvshim.base.requests import DeleteRange, Put, Range, Txn
from kvshim.base.rpc import EncodedResponse
from kvshim.base.types import KeyRange
from kvshim.store.apply.compare import Branch, decide
from kvshim.store.apply.put_delete import check_put, execute_delete_range, execute_put
from kvshim.store.apply.response_budget import RESPONSE_BYTES_MAX, ResponseBudget
from kvshim.store.mvcc.encoding import header_at, varint
from kvshim.store.mvcc.store import WriteTxn
from kvshim.store.mvcc.view import ReadView

_SUCCEEDED: Final = b"\x10\x01"
_RESPONSES_TAG: Final = b"\x1a"
"""Field of `TxnResponse`."""

_OF_RANGE: Final = b"\x0a"
_OF_PUT: Final = b"\x12"
_OF_DELETE_RANGE: Final = b"\x1a"
_OF_TXN: Final = b"\x22"
"""Tags of `ResponseOp`."""

_NO_HEADER: Final = b"\x0a\x00"
"""A nested transaction has an empty header."""


def is_serializable(request: Txn) -> bool:
    """True when every range of a read-only transaction accepts a possibly older state."""
    return all(
        isinstance(operation, Range) and operation.serializable
        for branch in (request.success, request.failure)
        for operation in branch
    )


def read_txn(view: ReadView, request: Txn) -> EncodedResponse:
    """Run a read-only transaction. Also raises `AnswerTooLarge`."""
    budget = ResponseBudget(RESPONSE_BYTES_MAX)
    response = execute_txn(view, request, budget)
    if budget.is_exceeded:
        raise AnswerTooLarge
    return response


def execute_txn(view: ReadView, request: Txn, budget: ResponseBudget) -> EncodedResponse:
    """Run a transaction. `view` is a `WriteTxn` unless the transaction is read-only.

    Raises the error of the first operation that cannot be done. Then nothing was changed.
    """
    branch = decide(view, request)
    _check(view, branch, None)
    pieces = _run(view, branch, budget)
    return EncodedResponse(view.revision, pieces)


def _check(view: ReadView, branch: Branch, deleted_from: bytes | None) -> bytes | None:
    """Check the operations of a branch before any of them runs.

    If `deleted_from` is not None, the transaction deletes all keys from there on before this
    branch. Returns the same value for what follows the branch.
    """
    for position, operation in enumerate(branch.operations):
        if isinstance(operation, Put):
            check_put(view, operation)
            _check_kept(operation, deleted_from)
        elif isinstance(operation, Range):
            _check_range(view, operation)
        elif isinstance(operation, DeleteRange) and operation.range_end:
            keys = KeyRange.of(operation.key, operation.range_end)
            if keys.end is None:
                deleted_from = keys.start if deleted_from is None else min(deleted_from, keys.start)
        elif isinstance(operation, Txn):
            deleted_from = _check(view, branch.nested[position], deleted_from)
    return deleted_from


def _check_kept(request: Put, deleted_from: bytes | None) -> None:
    """Refuse to keep fields of a key that this transaction deletes first.

    The API refuses most such transactions for naming a key twice, but not those that delete a range
    without an end. etcd notices halfway and crashes, again after every start.
    """
    keeps = request.ignore_value or request.ignore_lease
    if keeps and deleted_from is not None and request.key >= deleted_from:
        raise KeyNotFound


def _check_range(view: ReadView, request: Range) -> None:
    if request.revision == 0:
        return
    if request.revision > view.revision:
        raise FutureRevision
    if request.revision < view.compact_revision:
        raise RevisionCompacted


def _run(view: ReadView, branch: Branch, budget: ResponseBudget) -> list[bytes]:
    """Run the operations. Returns the fields of the TxnResponse after its header."""
    pieces = [_SUCCEEDED] if branch.succeeded else []
    for position, operation in enumerate(branch.operations):
        if isinstance(operation, Range):
            result = budget.range(view, operation)
            if result is not None:
                found = [header_at(result.revision), *result.kvs, result.trailer()]
                _add(pieces, _OF_RANGE, found)
        elif isinstance(operation, Txn):
            answer = _run(view, branch.nested[position], budget)
            _add(pieces, _OF_TXN, [_NO_HEADER, *answer])
        elif isinstance(view, WriteTxn):
            if isinstance(operation, Put):
                answer = execute_put(view, operation, budget)
                _add(pieces, _OF_PUT, [header_at(view.revision), *answer])
            elif isinstance(operation, DeleteRange):
                answer = execute_delete_range(view, operation, budget)
                _add(pieces, _OF_DELETE_RANGE, [header_at(view.revision), *answer])
    return pieces


def _add(pieces: list[bytes], tag: bytes, answer: list[bytes]) -> None:
    """Add an operation's answer, which has this tag in its ResponseOp. Copies nothing."""
    size = 0
    for piece in answer:
        size += len(piece)
    head = tag + varint(size)
    pieces.append(_RESPONSES_TAG + varint(len(head) + size) + head)
    pieces.extend(answer)
