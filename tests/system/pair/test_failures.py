"""Failures of a pair's members and of their link. `pytest -s` prints each pause."""

import random
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.slow_disk import FILE, PROGRAM, Pace
from tests.support.waiting import repeating, wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.links import Rule
from tests.system.cluster.member import Member
from tests.system.pair.conftest import FormPair
from tests.system.pair.faults import FILE_SYSTEM, Fault, cut_power, on_loop_disks, repair, strike
from tests.system.pair.load import Pauses, checked_load, serves, until_logged
from tests.system.pair.pair import SECONDS_MAX, Pair, failures_tolerated, mounted_share
from tests.system.real_cuts.disk import why_unavailable

NIGHTLY = pytest.mark.nightly(part="pairs")
ROLES = ("leader", "follower")


@pytest.fixture
def machines(tmp_path: Path, cuttable_network: NetworkKind) -> Iterator[Pair]:
    if reason := why_unavailable(FILE_SYSTEM):
        pytest.skip(reason)
    with (
        mounted_share() as share,
        Pair(tmp_path, share, network=cuttable_network) as pair,
        on_loop_disks(pair),
    ):
        pair.start()
        pair.turn_on()
        yield pair


def victim_and_survivor(pair: Pair, role: str) -> tuple[Member, Member]:
    pair.wait_tolerates(1)
    victim = pair.leader_and_follower()[ROLES.index(role)]
    return victim, pair.other(victim)


def test_leader_dies_and_returns_without_a_command(pair: Pair, seed: int) -> None:
    with checked_load(pair, seed) as traffic:
        victim, survivor = victim_and_survivor(pair, "leader")
        with Pauses(pair) as pauses:
            victim.kill()
            pauses.show(survivor, "kill of the leader")
        traffic.wait_writes(3, SECONDS_MAX)
        assert failures_tolerated(survivor) == 0


@NIGHTLY
@pytest.mark.parametrize("fault", [Fault.KILL, Fault.PAUSE, Fault.POWER_CUT])
def test_either_member_may_fail(machines: Pair, fault: Fault, seed: int) -> None:
    with checked_load(machines, seed) as traffic:
        for role in ROLES:
            victim, survivor = victim_and_survivor(machines, role)
            with Pauses(machines) as pauses:
                strike(machines, fault, victim, random.Random(seed))
                pauses.show(survivor, f"{fault} of the {role}")
            traffic.wait_writes(3, SECONDS_MAX)
            repair(machines)


@pytest.mark.parametrize(
    ("fault", "role"),
    [(Fault.PARTITION, "leader"), *(pytest.param(Fault.ONE_WAY, r, marks=NIGHTLY) for r in ROLES)],
)
def test_broken_link_leaves_one_member_serving(
    form_pair: FormPair, cuttable_network: NetworkKind, fault: Fault, role: str, seed: int
) -> None:
    pair = form_pair(network=cuttable_network)
    pair.turn_on()
    with checked_load(pair, seed):
        victim, _ = victim_and_survivor(pair, role)
        with Pauses(pair) as pauses:
            strike(pair, fault, victim, random.Random(seed))
            winner = pauses.wait_writer()
            pauses.show(winner, f"{fault} of the {role}")
        loser = pair.other(winner)
        if fault is Fault.PARTITION:  # otherwise it may still hear the leader
            wait_until(lambda: LogEvent.CLAIM_FAILED in loser.log.read_text(), SECONDS_MAX)
        assert not serves(loser)


@NIGHTLY
def test_stale_member_waits_for_the_winner(pair: Pair, seed: int) -> None:
    with checked_load(pair, seed) as traffic:
        stale, winner = victim_and_survivor(pair, "follower")
        stale.kill()
        traffic.wait_writes(10, SECONDS_MAX)
        winner.kill()

        with until_logged(stale, LogEvent.CLAIM_FAILED):
            pair.restart(stale)
        assert not serves(stale)

        with Pauses(pair) as pauses:
            pair.restart(winner)
            pauses.show(stale, "from the start of the winner, beside the stale member")


@NIGHTLY
def test_winner_restarts_alone(pair: Pair, seed: int) -> None:
    with checked_load(pair, seed):
        stale, winner = victim_and_survivor(pair, "follower")
        stale.kill()
        pair.wait_writable(winner)
        with Pauses(pair) as pauses:
            winner.kill()
            pair.restart(winner)
            pauses.show(winner, "restart of a winner that is alone")


@NIGHTLY
def test_members_restart_one_at_a_time(pair: Pair, seed: int) -> None:
    with checked_load(pair, seed):
        for role in ROLES:
            stopped, survivor = victim_and_survivor(pair, role)
            with Pauses(pair) as pauses:
                stopped.stop()
                pauses.show(survivor, f"stop of the {role}")
            with Pauses(pair) as pauses:
                pair.restart(stopped)
                pair.wait_tolerates(1)
                pauses.show(survivor, "return of a member")


@NIGHTLY
def test_member_may_stop_as_soon_as_its_partner_passes_readyz(pair: Pair, seed: int) -> None:
    with checked_load(pair, seed):
        for member in pair.members * 3:
            with Pauses(pair) as pauses:
                member.stop()
                pauses.show(pair.other(member), "stops in quick succession")
            pair.restart(member)
            member.wait_started(lambda member=member: member.page("/readyz")[0] == 200)


@NIGHTLY
@pytest.mark.alone
def test_winner_on_a_slow_disk_renews_the_ballot_before_it_stops(
    form_pair: FormPair, tmp_path: Path
) -> None:
    def prepare(member: Member) -> None:
        member.program = PROGRAM
        member.environment = {**Pace(0, 0).environment(), FILE: str(tmp_path / "sync-ms")}

    pair = form_pair(prepare=prepare)
    pair.turn_on()
    winner, other = pair.leader_and_follower()
    other.stop()
    pair.wait_writable(winner)
    pair.restart(other)
    (tmp_path / "sync-ms").write_text("100")
    other.wait_started(lambda: other.page("/readyz")[0] == 200)

    winner.stop()

    pair.wait_writable(other, 20)


@NIGHTLY
@pytest.mark.parametrize("returning", [ROLES, ROLES[:1], ROLES[1:]], ids="-".join)
def test_power_cut_of_both(machines: Pair, returning: tuple[str, ...], seed: int) -> None:
    with checked_load(machines, seed) as traffic:
        by_role = dict(zip(ROLES, victim_and_survivor(machines, "leader"), strict=True))
        cut_power(machines, random.Random(seed), *machines.members)
        machines.heal()
        with Pauses(machines) as pauses:
            for role in returning:
                machines.restart(by_role[role])
            event = f"power cut of both, from the start of the {' and the '.join(returning)}"
            pauses.show(by_role[returning[0]], event)
        traffic.wait_writes(3, SECONDS_MAX)


@NIGHTLY
@pytest.mark.parametrize("role", ROLES)
def test_member_with_a_hung_disk_does_not_win(form_pair: FormPair, role: str, seed: int) -> None:
    def prepare(member: Member) -> None:
        member.program = PROGRAM
        member.environment = {**Pace(0, 0).environment(), FILE: str(member.directory / "sync-ms")}

    pair = form_pair(prepare=prepare)
    pair.turn_on()
    with checked_load(pair, seed):
        victim, survivor = victim_and_survivor(pair, role)
        delay = Path(victim.environment[FILE])
        with Pauses(pair) as pauses:
            with until_logged(survivor, LogEvent.CONTINUING_ALONE):
                delay.write_text("3600000")
            pauses.show(survivor, f"hung disk of the {role}")
        assert failures_tolerated(survivor) == 0
        victim.kill()
        delay.unlink()


@NIGHTLY
def test_link_that_passes_heartbeats_but_no_entries(
    form_pair: FormPair, cuttable_network: NetworkKind, seed: int
) -> None:
    pair = form_pair(network=cuttable_network)
    pair.turn_on()
    with checked_load(pair, seed), Pauses(pair) as pauses:
        leader, _ = victim_and_survivor(pair, "leader")
        pair.degrade(Rule(packet_bytes_max=1_280))
        with client(leader.target) as etcd, suppress(grpc.RpcError):
            etcd.put(b"/large", random.Random(seed).randbytes(4_000))
        winner = pauses.wait_writer()
        pauses.show(winner, "a link that loses large packets")
        with client(winner.target) as etcd:
            etcd.put(b"/large", random.Random(seed).randbytes(4_000))
        assert failures_tolerated(winner) == 0


@NIGHTLY
@pytest.mark.parametrize("role", ROLES)
def test_leases_and_watches_survive_a_failover(pair: Pair, role: str) -> None:
    victim, survivor = victim_and_survivor(pair, role)
    with client(survivor.target) as etcd, etcd.watch_stream() as watch:
        watch.create(b"/leased/", b"/leased0")
        kept, abandoned = etcd.grant(8).ID, etcd.grant(10).ID
        etcd.put(b"/leased/kept", lease=kept)
        etcd.put(b"/leased/abandoned", lease=abandoned)
        assert len(watch.events(2)) == 2

        def renew() -> None:
            with suppress(grpc.RpcError):
                assert etcd.keep_alive(kept)[0].TTL > 0

        with repeating(renew, 0.5):
            with Pauses(pair) as pauses:
                victim.kill()
                pauses.show(survivor, f"kill of the {role}, with leases")
            (expiry,) = watch.next(SECONDS_MAX).events
            assert (expiry.type, expiry.kv.key) == (expiry.DELETE, b"/leased/abandoned")

            repair(pair)
            pair.wait_tolerates(1)
            with client(victim.target) as returned:
                assert [kv.lease for kv in returned.list_prefix(b"/leased/").kvs] == [kept]
