"""Decides what survives when old data begins a new cluster, for `import`, `restore` and `recover`.

Keys, leases, users, roles and the cluster's settings always survive.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.predecessors import store_predecessors
from kvshim.store.apply import backup_retention, role_numbers
from kvshim.store.apply.join_tokens import forget_tokens
from kvshim.store.apply.log_move import forget_log_move
from kvshim.store.apply.members import keep_only
from kvshim.store.mvcc.store import WriteBatch

_SETTINGS: Final = (role_numbers.META_NAME, backup_retention.META_NAME)


def leave_old_cluster(
    batch: WriteBatch, predecessors: Iterable[Predecessor], survivor: int | None = None
) -> None:
    """Remove the old members, their alarms, the join tokens, the tie-breaker and any log move.

    A `survivor` continues in its own directory, so it keeps its id, its alarms and the other
    metadata, such as the mark of a rehearsal. Raises `MemberNotFound` if it is not a member.
    """
    if survivor is None:
        settings = {name: value for name in _SETTINGS if (value := batch.meta(name)) is not None}
        batch.meta_clear()
        for name, value in settings.items():
            batch.meta_put(name, value)
    else:
        keep_only(batch, survivor)
        forget_tokens(batch)  # a token may have been used on a lost member
        forget_log_move(batch)
    for member, kind in batch.alarms():
        if member != survivor:  # its member is gone, and could not clear it
            batch.alarm_delete(member, kind)
    for lease in batch.leases():
        if lease.remaining_ttl:  # the full TTL gives the owner time to reconnect
            batch.lease_put(replace(lease, remaining_ttl=0))
    store_predecessors(batch, predecessors)
