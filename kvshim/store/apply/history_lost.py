"""Handles a log that may have lost acknowledged entries: no revision is reused.

A log in PostgreSQL begins this way after a restore, or after a failover that may have lost entries.
Everything that clients have read is then older than everything that follows, as after `kvshim
import`. Apply thread.
"""

from dataclasses import replace

from kvshim.base.types import KeyRange
from kvshim.pb.kvshim.command_pb2 import HistoryLostRequest, HistoryLostResponse
from kvshim.store.apply.auth import AuthApplier
from kvshim.store.apply.outcome import Applied
from kvshim.store.mvcc.store import WriteBatch


def apply_history_lost(
    batch: WriteBatch, request: HistoryLostRequest, auth: AuthApplier
) -> Applied:
    """Skip revisions, and mark all earlier ones as compacted, so that watching clients relist."""
    batch.skip(request.revisions)
    for lease in batch.leases():
        if lease.remaining_ttl:
            batch.lease_put(replace(lease, remaining_ttl=0))
    auth.skip(batch, request.revisions)
    return Applied(HistoryLostResponse(), in_history=KeyRange(b"", None))
