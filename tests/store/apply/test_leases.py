"""A leader's decisions about leases are valid only in its own term, alike on every member."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.base.errors import MemberIsNotLeader
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command, LeaseCheckpointRequest
from kvshim.store.apply.commands import decode_command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.leases import KEYS_AT_ONCE
from kvshim.store.apply.outcome import Applied, LeaseCheckpointed, LeaseRevoked
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store

OLD_TERM, TERM = 3, 4


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    store = Store(Backend.open(tmp_path / "kv.db", None))
    grant(store, 1)
    yield store
    store.backend.close()


def apply(store: Store, command: Command, term: int = TERM) -> Applied:
    with store.write() as batch:
        return Applier(()).apply(batch, decode_command(command.SerializeToString()), term)


def grant(store: Store, lease: int) -> None:
    apply(store, Command(lease_grant=rpc_pb2.LeaseGrantRequest(ID=lease, TTL=3600)))


def leases(store: Store) -> list[LeaseRecord]:
    with store.read() as view:
        return view.leases()


def checkpoint(*left: tuple[int, int], term: int) -> Command:
    made = [LeaseCheckpointRequest.Lease(id=lease, remaining_ttl=ttl) for lease, ttl in left]
    return Command(lease_checkpoint=LeaseCheckpointRequest(leases=made), decided_in_term=term)


def test_lease_revoke_by_deposed_leader_is_refused(store):
    revoke = Command(lease_revoke=rpc_pb2.LeaseRevokeRequest(ID=1), decided_in_term=OLD_TERM)
    applied = apply(store, revoke)
    assert isinstance(applied.response, MemberIsNotLeader)
    assert leases(store) == [LeaseRecord(1, 3600)]
    revoke.decided_in_term = TERM
    assert apply(store, revoke).effects == [LeaseRevoked(1)]
    assert leases(store) == []


def test_lease_revoke_by_client_works_in_any_term(store):
    applied = apply(store, Command(lease_revoke=rpc_pb2.LeaseRevokeRequest(ID=1)))
    assert applied.effects == [LeaseRevoked(1)]


def test_lease_revoke_deletes_more_keys_than_it_reads_at_once(store):
    keys = [b"%05d" % number for number in range(2 * KEYS_AT_ONCE + 1)]
    with store.write() as batch:
        txn = batch.begin()
        for key in keys:
            txn.put(key, b"", 1)
        txn.finish()

    applied = apply(store, Command(lease_revoke=rpc_pb2.LeaseRevokeRequest(ID=1)))

    assert [(event.key, event.revision) for event in applied.events] == [(key, 3) for key in keys]


def test_lease_checkpoint_is_stored_and_skips_ended_leases(store):
    applied = apply(store, checkpoint((1, 400), (2, 400), term=TERM))
    assert applied.effects == [LeaseCheckpointed(1, 400)]
    assert leases(store) == [LeaseRecord(1, 3600, 400)]
    apply(store, checkpoint((1, 0), term=TERM))
    assert leases(store) == [LeaseRecord(1, 3600)]


def test_stale_lease_checkpoint_does_not_undo_renewal(store):
    apply(store, checkpoint((1, 0), term=TERM))
    apply(store, checkpoint((1, 10), term=OLD_TERM))
    assert leases(store) == [LeaseRecord(1, 3600)]
