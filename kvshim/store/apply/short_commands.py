"""Selects the commands that are quick to apply: those that name each key they touch.

All writes of kube-apiserver are of this kind. A command on a range of keys may take seconds.
"""

from collections.abc import Sequence
from typing import Final

from kvshim.base.requests import DeleteRange, Operation, Put, Range, Txn
from kvshim.base.types import LeaseID
from kvshim.store.apply.commands import Command
from kvshim.store.apply.entries import UnreadableCommand, read_entry
from kvshim.store.mvcc.store import Store
from raft.interface import Entry, EntryKind
from raft.types import data_bytes

ENTRIES_MAX: Final = 64
BYTES_MAX: Final = 256 << 10
OPERATIONS_MAX: Final = 8
"""Length of each list of a short transaction."""

LONE_OPERATIONS_MAX: Final = 128
"""The same for the only entry of a batch on the apply thread: no more work than a full batch."""

REVOKED_KEYS_MAX: Final = 256


def short_commands(
    entries: Sequence[Entry], lone_max: int = OPERATIONS_MAX, kinds: tuple[str, ...] = ()
) -> list[Command | None] | None:
    """The commands of these entries, with None for an entry without a command.

    Returns None if a command may take long or cannot be decoded. Commands of `kinds` pass.
    """
    if len(entries) > ENTRIES_MAX or data_bytes(entries) > BYTES_MAX:
        return None
    limit = lone_max if len(entries) == 1 else OPERATIONS_MAX
    commands: list[Command | None] = []
    for entry in entries:
        command = read_entry(entry)
        if entry.kind is EntryKind.CONF_CHANGE or isinstance(command, UnreadableCommand):
            return None
        if command is not None and not _is_short(command, limit) and command.kind not in kinds:
            return None
        commands.append(command)
    return commands


def sharing_commands(entries: Sequence[Entry], store: Store) -> list[Command | None] | None:
    """Like `short_commands`, for the apply thread: those that may share a transaction.

    Kubernetes' Events expire every minute, and would otherwise cause a COMMIT each time.
    """
    commands = short_commands(entries, LONE_OPERATIONS_MAX, ("lease_revoke", "lease_checkpoint"))
    revoked = [
        LeaseID(command.request.ID)
        for command in commands or []
        if command is not None and command.kind == "lease_revoke"
    ]
    return None if revoked and not store.has_few_keys(revoked, REVOKED_KEYS_MAX) else commands


def keys_of(commands: list[Command | None]) -> list[bytes]:
    """The keys that short commands name, possibly with duplicates."""
    keys: list[bytes] = []
    for command in commands:
        request = None if command is None else command.request
        if isinstance(request, Txn):
            for compare in request.compare:
                keys.append(compare.key)
            for operation in request.success:
                if isinstance(operation, (Put, Range, DeleteRange)):
                    keys.append(operation.key)
        elif isinstance(request, (Put, Range, DeleteRange)):
            keys.append(request.key)
    return keys


def _is_short(command: Command, limit: int) -> bool:
    match command.kind:
        case "txn":
            return _is_short_txn(command.request, limit)
        case "put" | "lease_grant":
            return True
        case "delete_range":
            return not command.request.range_end
        case _:
            return False


def _is_short_txn(request: Txn, limit: int) -> bool:
    compares = request.compare
    if len(compares) > limit:
        return False
    for compare in compares:
        if compare.range_end:
            return False
    return _are_short(request.success, limit) and _are_short(request.failure, limit)


def _are_short(operations: list[Operation], limit: int) -> bool:
    if len(operations) > limit:
        return False
    for operation in operations:
        if isinstance(operation, Put):
            continue
        if not isinstance(operation, (Range, DeleteRange)) or operation.range_end:
            return False
    return True
