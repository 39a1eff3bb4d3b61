"""Estimates, as etcd does, how many bytes a command would add to the store.

The estimate has two uses: the API compares it with this member's file size before proposing, and
apply finds the commands that a NOSPACE alarm forbids (etcd `server/storage/quota.go`). Pure.

One put costs nothing, so that Kubernetes recovers from NOSPACE by itself. An API server records in
a key how far it will compact, and compacts only after that write. The record takes as much space as
the deletion of a key, which costs nothing either.
"""

from collections.abc import Iterable
from typing import Final

from kvshim.base.requests import Operation, Put, Txn
from kvshim.store.apply.commands import Command

KEY_OVERHEAD_BYTES: Final = 256
LEASE_OVERHEAD_BYTES: Final = 64

COMPACTION_NOTE: Final = b"compact_rev_key"
"""The key by which API servers agree which of them compacts (k8s.io/apiserver,
`etcd3/compact.go`).
"""

NOTE_BYTES_MAX: Final = 20
"""Length of its value: a revision in decimal digits."""


def cost_of(command: Command, *, counts_notes: bool = False) -> int:
    """Estimated bytes; 0 for a command that stores nothing new, or only the compaction's record.

    With `counts_notes` that record costs as much as any other key.
    """
    match command.kind:
        case "put":
            return _cost_of_put(command.request, counts_notes)
        case "txn":
            return _cost_of_txn(command.request, counts_notes)
        case "lease_grant":
            return LEASE_OVERHEAD_BYTES
        case _:
            return 0


def _cost_of_put(request: Put, counts_notes: bool) -> int:  # noqa: FBT001
    is_note = request.key == COMPACTION_NOTE and len(request.value) <= NOTE_BYTES_MAX
    if is_note and not counts_notes:
        return 0
    return KEY_OVERHEAD_BYTES + len(request.key) + len(request.value)


def _cost_of_txn(request: Txn, counts_notes: bool) -> int:  # noqa: FBT001
    branches = (request.success, request.failure)
    return max([_cost_of_branch(branch, counts_notes) for branch in branches])


def _cost_of_branch(operations: Iterable[Operation], counts_notes: bool) -> int:  # noqa: FBT001
    total = 0
    for operation in operations:
        if isinstance(operation, Put):
            total += _cost_of_put(operation, counts_notes)
        elif isinstance(operation, Txn):
            total += _cost_of_txn(operation, counts_notes)
    return total
