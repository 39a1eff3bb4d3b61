"""Put and DeleteRange as etcd applies them, alone or as an operation inside a transaction.

Each check runs on the state before its command. After the checks nothing can fail, so a command is
never half done (etcd `server/etcdserver/txn/{put,delete}.go`).
Runs in a batch, possibly on the event loop: must not block.
"""

from functools import partial
from typing import Final

from kvshim.base.errors import KeyNotFound, LeaseNotFound
from kvshim.base.requests import DeleteRange, Put
from kvshim.base.types import NO_LEASE, KeyRange, KeyValue, LeaseID
from kvshim.store.apply.response_budget import ResponseBudget
from kvshim.store.mvcc.encoding import encode_pair, varint
from kvshim.store.mvcc.row_check import WITHHELD
from kvshim.store.mvcc.store import WriteTxn
from kvshim.store.mvcc.view import ReadView

_DELETED_TAG: Final = b"\x10"
_PREV_KVS_TAG: Final = b"\x1a"


def check_put(view: ReadView, request: Put) -> None:
    """Refuse an unknown lease, and a put that keeps fields of an absent key."""
    if request.lease != NO_LEASE and view.lease(LeaseID(request.lease)) is None:
        raise LeaseNotFound
    if (request.ignore_value or request.ignore_lease) and view.get(request.key) is None:
        raise KeyNotFound


def execute_put(txn: WriteTxn, request: Put, budget: ResponseBudget) -> list[bytes]:
    """Write one key. Returns the fields of its PutResponse after the header.

    `prev_kv` is the version that was just replaced, even one of the same transaction.
    """
    value, lease = request.value, LeaseID(request.lease)
    current: KeyValue | None = None
    if request.prev_kv or request.ignore_value or request.ignore_lease:
        current = txn.get(request.key)
    if request.ignore_value or request.ignore_lease:
        if current is None:
            raise KeyNotFound  # unreachable: the checks, also the transaction's, have found the key
        value = current.value if request.ignore_value else value
        lease = current.lease if request.ignore_lease else lease
    if value is WITHHELD:
        txn.keep_withheld(request.key, lease)
    else:
        txn.put(request.key, value, lease)
    if request.prev_kv and current is not None and budget.spend_version(current):
        return [_pair_of(current)]
    return []


def execute_delete_range(
    txn: WriteTxn, request: DeleteRange, budget: ResponseBudget
) -> list[bytes]:
    """Delete a range of keys. Returns the fields of its DeleteRangeResponse after the header.

    A range without keys changes nothing.
    """
    previous: list[bytes] = []
    on_deleted = partial(_add_previous, previous, budget) if request.prev_kv else None
    if request.range_end:
        deleted = txn.delete_range(KeyRange.of(request.key, request.range_end), on_deleted)
    else:
        deleted = txn.delete_key(request.key, on_deleted)
    return [_DELETED_TAG + varint(deleted), *previous] if deleted else previous


def _add_previous(previous: list[bytes], budget: ResponseBudget, version: KeyValue) -> None:
    if budget.spend_version(version):
        previous.append(_PREV_KVS_TAG + _pair_of(version)[1:])


def _pair_of(version: KeyValue) -> bytes:
    """A version as `PutResponse.prev_kv`."""
    return encode_pair(
        version.key,
        version.create_revision,
        version.mod_revision,
        version.version,
        version.value,
        version.lease,
    )
