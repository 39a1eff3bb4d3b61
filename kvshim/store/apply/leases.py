"""Leases as replicated state: granting, revoking and checkpoints.

Time plays no role here. Only the leader's lessor tracks it, and proposes a revoke when a lease has
expired. A revoke deletes the lease's keys in byte order in one revision; without keys it makes no
revision (etcd `server/lease/lessor.go`).
Runs in a batch; a grant possibly on the event loop, so it must not block.
"""

from typing import Final

from kvshim.base.errors import LeaseExists, LeaseNotFound, LeaseTTLTooLarge
from kvshim.base.types import NO_LEASE, KeyRange, LeaseID
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import LeaseCheckpointRequest, LeaseCheckpointResponse
from kvshim.store.apply.outcome import Applied, LeaseCheckpointed, LeaseGranted, LeaseRevoked
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import WriteBatch

TTL_MAX_SECONDS: Final = 9_000_000_000

KEYS_AT_ONCE: Final = 1_000
"""Keys of a revoked lease that are in memory at a time."""


def apply_lease_grant(batch: WriteBatch, request: rpc_pb2.LeaseGrantRequest) -> Applied:
    """Store a lease with the id and the time to live that the proposer chose."""
    lease = LeaseID(request.ID)
    if lease == NO_LEASE:
        raise LeaseNotFound
    if request.TTL > TTL_MAX_SECONDS:
        raise LeaseTTLTooLarge
    if batch.lease(lease) is not None:
        raise LeaseExists
    batch.lease_put(LeaseRecord(lease, request.TTL, 0))
    response = rpc_pb2.LeaseGrantResponse(
        header=rpc_pb2.ResponseHeader(revision=batch.revision), ID=lease, TTL=request.TTL
    )
    return Applied(response, effects=[LeaseGranted(lease, request.TTL)])


def apply_lease_revoke(batch: WriteBatch, request: rpc_pb2.LeaseRevokeRequest) -> Applied:
    """Remove a lease, and delete the keys attached to it."""
    lease = LeaseID(request.ID)
    if batch.lease(lease) is None:
        raise LeaseNotFound
    txn = batch.begin()
    while keys := batch.lease_keys(lease, KEYS_AT_ONCE):
        for key in keys:
            txn.delete_range(KeyRange.of(key, b""))
    events = txn.finish()
    batch.lease_delete(lease)
    response = rpc_pb2.LeaseRevokeResponse(header=rpc_pb2.ResponseHeader(revision=batch.revision))
    return Applied(response, events, [LeaseRevoked(lease)], txn.in_history)


def apply_lease_checkpoint(batch: WriteBatch, request: LeaseCheckpointRequest) -> Applied:
    """Store the remaining time of leases. Skips those that have ended meanwhile."""
    effects = []
    for checkpoint in request.leases:
        lease = LeaseID(checkpoint.id)
        record = batch.lease(lease)
        if record is not None:
            batch.lease_put(LeaseRecord(lease, record.ttl, checkpoint.remaining_ttl))
            effects.append(LeaseCheckpointed(lease, checkpoint.remaining_ttl))
    return Applied(LeaseCheckpointResponse(), effects=effects)
