"""Leases across changes of leader: none expires early, and every member can renew them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kvshim.base.errors import ClusterHasNoLeader, LeaseNotFound, MemberIsNotLeader, RequestTimedOut
from kvshim.base.types import LeaseID
from kvshim.cluster.leases import lessor as lessor_module
from kvshim.cluster.leases.lessor import EXPIRIES_PER_SECOND_MAX, NotPrimary
from kvshim.cluster.leases.proposals import LeaseProposals
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import RenewLeasesRequest
from kvshim.store.apply.outcome import LeaseCheckpointed, LeaseGranted
from kvshim.store.mvcc.records import LeaseRecord
from tests.cluster.leases.world import HOUR, A, B, Member, World, leader
from tests.support.fake_log import ME, OTHER, Log, settle


@asynccontextmanager
async def running(world: World) -> AsyncIterator[World]:
    task = asyncio.create_task(world.lessor.run())
    await asyncio.sleep(0)
    yield world
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_leases_neither_expire_nor_renew_on_a_follower():
    async with running(World(LeaseRecord(A, 10))) as world:
        world.lessor.demote()
        world.lessor.observe([LeaseGranted(B, 10)])
        await world.pass_time(1_000)
        assert world.revoked == []
        with pytest.raises(NotPrimary):
            await world.lessor.keep_alive([A])
        with pytest.raises(NotPrimary):
            world.lessor.time_to_live(B)


async def test_new_leader_extends_each_lease_by_its_ttl_and_an_election():
    async with running(World(LeaseRecord(A, 10))) as world:
        world.lessor.demote()
        await world.pass_time(1_000)
        world.lessor.promote(0.5)
        await world.pass_time(10.4)
        assert world.revoked == []
        await world.pass_time(0.1)
        assert world.revoked == [A]


async def test_new_leader_uses_the_lease_checkpoint():
    async with running(World(LeaseRecord(A, HOUR, 400))) as world:
        world.lessor.demote()
        world.lessor.promote(0.5)
        assert world.lessor.time_to_live(A) == (400, HOUR)
        await world.pass_time(400.4)
        assert world.revoked == []
        await world.pass_time(0.1)
        assert world.revoked == [A]


async def test_lease_expiries_after_a_promotion_are_spread():
    world = World(*(LeaseRecord(LeaseID(number), 10) for number in range(1, 3_001)))
    world.lessor.demote()
    world.lessor.promote(0.5)
    ends = sorted(entry.deadline - world.time for entry in world.lessor._leases.values())
    assert ends[0] == 10.5
    assert ends[-1] == 13.5
    for first, last in zip(ends, ends[EXPIRIES_PER_SECOND_MAX:], strict=False):
        assert last - first >= 1.0


async def test_spreading_of_expiries_shortens_no_lease():
    ttls = {LeaseID(n): (10, 60, HOUR)[n % 3] for n in range(1, 3 * EXPIRIES_PER_SECOND_MAX)}
    world = World(*(LeaseRecord(lease, ttl) for lease, ttl in ttls.items()))
    world.lessor.demote()
    world.lessor.promote(0.5)
    assert all(world.lessor.time_to_live(lease)[0] >= ttl for lease, ttl in ttls.items())


async def test_waiting_renewal_fails_when_the_leader_is_deposed():
    world = World(LeaseRecord(A, 10))
    world.time += 11
    renewal = asyncio.create_task(world.lessor.keep_alive([A]))
    await settle()
    world.lessor.demote()
    with pytest.raises(NotPrimary):
        await renewal


async def test_pending_revoke_does_not_delay_the_next_term():
    async with running(World(LeaseRecord(A, 10))) as world:
        world.applying.clear()
        await world.pass_time(11)
        world.lessor.demote()
        await settle()
        world.lessor.promote(0.5)
        assert world.lessor.time_to_live(A) == (10, 10)
        world.applying.set()
        await settle()
        assert world.revoked == []


async def test_only_long_unrenewed_leases_are_checkpointed():
    renewed = LeaseID(3)
    async with running(
        World(LeaseRecord(A, HOUR), LeaseRecord(B, 300), LeaseRecord(renewed, HOUR))
    ) as world:
        await world.pass_time(200)
        await world.lessor.keep_alive([renewed])
        await world.lessor.keep_alive([B])
        await world.pass_time(100)
        assert world.checkpoints == [[(A, HOUR - 300)]]
        await world.pass_time(100)
        await world.lessor.keep_alive([renewed])
        assert len(world.checkpoints) == 1


@pytest.mark.virtual_time
async def test_lease_checkpoints_repeat_at_a_limited_rate(monkeypatch):
    monkeypatch.setattr(lessor_module, "CHECKPOINT_PAUSE_SECONDS", 0.05)
    monkeypatch.setattr(lessor_module, "CHECKPOINT_LEASES_MAX", 2)
    leases = [LeaseRecord(LeaseID(number), HOUR) for number in (1, 2, 3)]
    async with running(World(*leases)) as world:
        await world.pass_time(301)
        assert [len(made) for made in world.checkpoints] == [2]
        await asyncio.sleep(0.15)
        assert [len(made) for made in world.checkpoints] == [2, 1]
        await world.pass_time(301)
        await asyncio.sleep(0.15)
        assert dict(world.checkpoints[2] + world.checkpoints[3]) == {
            LeaseID(number): HOUR - 602 for number in (1, 2, 3)
        }


async def test_renewal_clears_the_checkpoint_before_its_answer():
    async with running(World(LeaseRecord(A, HOUR, 400))) as world:
        world.applying.clear()
        renewal = asyncio.create_task(world.lessor.keep_alive([A]))
        await settle()
        assert world.checkpoints == [[(A, 0)]]
        assert not renewal.done()
        world.applying.set()
        assert await renewal == [HOUR]
        # Then the next leader gives the lease its full time, and another renewal needs no command.
        await world.lessor.keep_alive([A])
        assert len(world.checkpoints) == 1
        world.lessor.demote()
        world.lessor.promote(0.5)
        assert world.lessor.time_to_live(A) == (HOUR, HOUR)


async def test_renewal_clears_a_pending_checkpoint():
    async with running(World(LeaseRecord(A, HOUR))) as world:
        world.applying.clear()
        await world.pass_time(300)
        renewal = asyncio.create_task(world.lessor.keep_alive([A]))
        await settle()
        assert not renewal.done()
        world.applying.set()
        assert await renewal == [HOUR]
        assert world.checkpoints == [[(A, HOUR - 300)], [(A, 0)]]
        assert world.lessor._leases[A].remaining_ttl == 0


async def test_renewal_clears_a_checkpoint_of_unknown_outcome():
    async with running(World(LeaseRecord(A, HOUR))) as world:
        world.late = True
        await world.pass_time(300)
        world.late = False
        # The checkpoint may still be committed, so the renewal must follow it in the log.
        assert await world.lessor.keep_alive([A]) == [HOUR]
        assert world.checkpoints == [[(A, HOUR - 300)], [(A, 0)]]


async def test_snapshot_replaces_all_leases():
    world = World(LeaseRecord(A, 10))
    world.lessor.demote()
    world.lessor.restore([LeaseRecord(B, HOUR, 400)])
    world.lessor.promote(0.5)
    assert world.lessor.leases() == [B]
    assert world.lessor.time_to_live(B) == (400, HOUR)


async def test_lessor_is_promoted_after_earlier_entries_are_applied():
    # Given a new leader whose log ends with a renewal that clears a checkpoint, not yet applied
    member = Member(LeaseRecord(A, HOUR, 2))
    member.log.commit_index = 6
    member.log.lead(ME)
    await settle(20)
    assert not member.world.lessor.primary
    # When it is applied
    member.world.lessor.observe([LeaseCheckpointed(A, 0)])
    member.store.applied_index = 6
    member.reader.advance(6)
    await settle(20)
    # Then the lease has its full time
    assert member.world.lessor.primary
    assert await member.calls.time_to_live(A) == (HOUR, HOUR)
    member.log.lead(OTHER)
    assert not member.world.lessor.primary


async def test_leader_deposed_before_its_promotion_is_not_promoted():
    # Given a new leader that has not applied its whole log yet
    member = Member(LeaseRecord(A, 10))
    member.log.commit_index = 6
    member.log.lead(ME)
    await settle(20)
    # When it is deposed, and then catches up
    member.log.lead(OTHER)
    member.store.applied_index = 6
    member.reader.advance(6)
    await settle(20)
    # Then it expires no lease, since the renewals go to another member
    assert not member.world.lessor.primary


@pytest.mark.virtual_time
async def test_lease_call_waits_until_a_new_lease_is_known():
    # Given a lease that the store has, and of which the event loop has not heard
    member = await leader()
    member.log.commit_index = member.store.applied_index = 6
    request = RenewLeasesRequest(leases=[A])
    renewal = asyncio.create_task(member.calls.handle_keepalives(request))
    await settle(20)
    # When it hears of it
    member.world.lessor.observe([LeaseGranted(A, 10)])
    member.reader.advance(6)
    # Then the lease is renewed, and not reported as gone
    assert (await asyncio.wait_for(renewal, 2)).ttls == [10]


async def test_follower_calls_the_leader_for_leases():
    follower, other = Member(LeaseRecord(A, 10)), await leader(LeaseRecord(A, 10))
    follower.log.lead(OTHER)
    follower.leader = other.calls
    other.world.time += 4
    assert await follower.calls.time_to_live(A) == (6, 10)
    assert await follower.calls.keep_alive([A]) == [10]
    assert await follower.calls.time_to_live(A) == (10, 10)
    assert await follower.calls.keep_alive([B]) == [0]
    with pytest.raises(LeaseNotFound):
        await follower.calls.time_to_live(B)
    assert other.world.lessor.renewed_total == 1


@pytest.mark.virtual_time
async def test_lease_call_survives_a_change_of_leader():
    follower, new = Member(LeaseRecord(A, 10)), await leader(LeaseRecord(A, 10))
    follower.log.lead(OTHER)
    renewal = asyncio.create_task(follower.calls.keep_alive([A]))
    await settle(20)
    assert follower.forwarded
    follower.log.lead(0)
    await asyncio.sleep(0.1)
    tries = len(follower.forwarded)
    follower.leader = new.calls
    follower.log.lead(3)
    assert await asyncio.wait_for(renewal, 2) == [10]
    assert len(follower.forwarded) == tries + 1


@pytest.mark.virtual_time
async def test_new_leader_answers_its_own_lease_calls():
    member = Member(LeaseRecord(A, 10))
    renewal = asyncio.create_task(member.calls.keep_alive([A]))
    await settle()
    member.log.lead(ME)
    assert await asyncio.wait_for(renewal, 2) == [10]
    assert member.forwarded == []


@pytest.mark.virtual_time
async def test_deposed_leader_renews_no_lease():
    # Given a leader that does not know yet that another one was elected
    old = await leader(LeaseRecord(A, 10))
    old.log.answers_held = asyncio.Event()
    renewal = asyncio.create_task(old.calls.handle_keepalives(RenewLeasesRequest(leases=[A])))
    await settle()
    # When it learns of the election while its read index is confirmed
    old.log.lead(OTHER)
    old.log.answers_held.set()
    # Then the caller gets an error and must find the new leader
    with pytest.raises(ClusterHasNoLeader):
        await asyncio.wait_for(renewal, 2)
    assert old.world.lessor.renewed_total == 0


async def test_lease_call_without_a_leader_times_out():
    member = Member(LeaseRecord(A, 10), timeout_seconds=0.1)
    with pytest.raises(ClusterHasNoLeader):
        await member.calls.keep_alive([A])
    member.log.lead(OTHER)  # known, and never reached
    with pytest.raises(RequestTimedOut):
        await member.calls.keep_alive([A])


async def test_lease_proposals_carry_the_leaders_term():
    log = Log()
    proposer = Proposer(log, ME, 1_000, 5.0, leadership=log.leadership)
    proposals = LeaseProposals(proposer, log.leadership)
    log.lead(OTHER)
    with pytest.raises(MemberIsNotLeader):
        await proposals.revoke(A)
    log.lead(ME)
    tasks = [
        asyncio.create_task(proposals.revoke(A)),
        asyncio.create_task(proposals.checkpoint([(A, 7)])),
    ]
    await settle()
    revoke, checkpoint = [Command.FromString(data) for data in log.taken]
    assert (revoke.lease_revoke.ID, revoke.decided_in_term) == (A, log.term)
    assert (checkpoint.lease_checkpoint.leases[0].remaining_ttl) == 7
    assert checkpoint.decided_in_term == log.term
    proposer.stop()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.virtual_time
async def test_lease_is_renewed_while_a_long_command_is_applied():
    member = await leader(LeaseRecord(A, 10))
    member.log.commit_index = 6
    assert await asyncio.wait_for(member.calls.keep_alive([A]), 1) == [10]
