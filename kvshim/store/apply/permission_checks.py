"""Checks which keys a request touches against the permissions of its user.

Each batch checks every command while authentication is on, and the API checks what does not
go through the log (etcd `server/etcdserver/apply/auth.go`). Pure reads of a view; any thread.
"""

from collections.abc import Iterable
from typing import Final

from kvshim.auth.state import AuthState, CallerIdentity
from kvshim.base.requests import DeleteRange, Operation, Put, Range, Txn
from kvshim.base.types import NO_LEASE, KeyRange, LeaseID
from kvshim.store.apply.commands import Command
from kvshim.store.mvcc.view import ReadView

ADMIN_KINDS: Final = frozenset(
    {
        "auth_enable",
        "auth_disable",
        "user_add",
        "user_delete",
        "user_change_password",
        "user_grant_role",
        "user_revoke_role",
        "role_add",
        "role_delete",
        "role_grant_permission",
        "role_revoke_permission",
    }
)
"""Operations that need the role root. Those that only the API restricts, such as compaction, are
not listed: etcd does not check them again in apply.
"""


def check_command(
    state: AuthState, view: ReadView, caller: CallerIdentity, command: Command
) -> None:
    """Raise the error for what this user may not do."""
    request = command.request
    match command.kind:
        case "put":
            check_put(state, view, caller, request)
        case "txn":
            check_txn(state, view, caller, request)
        case "delete_range":
            keys = KeyRange.of(request.key, request.range_end)
            state.check_write(caller, keys)
            if request.prev_kv:
                state.check_read(caller, keys)
        case "lease_revoke":
            check_lease_writes(state, view, caller, request.ID)
        case kind if kind in ADMIN_KINDS:
            state.check_admin(caller)


def check_put(state: AuthState, view: ReadView, caller: CallerIdentity, request: Put) -> None:
    """Raise unless the key may be written, and read if its previous value is asked for.

    The user may not attach a key to a lease that has keys which the user may not write, since the
    user could not revoke that lease.
    """
    key = KeyRange.of(request.key, b"")
    state.check_write(caller, key)
    check_lease_writes(state, view, caller, request.lease)
    if request.prev_kv:
        state.check_read(caller, key)


def check_lease_writes(
    state: AuthState, view: ReadView, caller: CallerIdentity, lease: int
) -> None:
    """Raise unless the user may write every key of the lease."""
    if lease == NO_LEASE or state.is_admin(caller):
        return
    for key in view.lease_keys(LeaseID(lease)):
        state.check_write(caller, KeyRange.of(key, b""))


def check_lease_reads(state: AuthState, view: ReadView, caller: CallerIdentity, lease: int) -> None:
    """Raise unless the user may read every key of the lease."""
    if state.is_admin(caller):
        return
    for key in view.lease_keys(LeaseID(lease)):
        state.check_read(caller, KeyRange.of(key, b""))


def check_txn(state: AuthState, view: ReadView, caller: CallerIdentity, request: Txn) -> None:
    """Raise unless all comparisons and the operations of both branches are allowed."""
    for compare in request.compare:
        state.check_read(caller, KeyRange.of(compare.key, compare.range_end))
    _check_operations(state, view, caller, request.success)
    _check_operations(state, view, caller, request.failure)


def _check_operations(
    state: AuthState, view: ReadView, caller: CallerIdentity, operations: Iterable[Operation]
) -> None:
    for operation in operations:
        if isinstance(operation, Range):
            state.check_read(caller, KeyRange.of(operation.key, operation.range_end))
        elif isinstance(operation, Put):
            check_put(state, view, caller, operation)
        elif isinstance(operation, DeleteRange):
            keys = KeyRange.of(operation.key, operation.range_end)
            if operation.prev_kv:
                state.check_read(caller, keys)
            state.check_write(caller, keys)
        elif isinstance(operation, Txn):
            check_txn(state, view, caller, operation)
