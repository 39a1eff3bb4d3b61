"""Roles of joined members: an odd number of voters, replacements, and failure domains."""

import asyncio
import itertools
from collections import Counter
from dataclasses import dataclass, field
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.base.errors import MemberIsNotLeader
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.role_steps import (
    MemberRole,
    RoleStep,
    needs_standby,
    next_step,
    role_of,
)
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.config.role_numbers import RoleNumbers
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.versions import FIRST_NODE_VERSION
from tests.cluster.membership.support import roles_of
from tests.support.seeds import seeds
from tests.support.waiting import async_wait_until

VOTER, STANDBY, SPARE = MemberRole.VOTER, MemberRole.STANDBY, MemberRole.SPARE


@dataclass
class Model:
    """A cluster that member 1 leads, which did not join by a token. Steps take effect at once."""

    wanted: RoleNumbers = field(default_factory=RoleNumbers)
    members: dict[int, Member] = field(default_factory=dict)
    lost: set[int] = field(default_factory=set)
    away: set[int] = field(default_factory=set)
    """Members that are not reached, and are not lost yet."""

    def add(self, number: int, role: MemberRole, domain: str = "") -> None:
        self.members[number] = Member(id=number, managed=number != 1, failure_domain=domain)
        self.give(number, role)

    def join(self, number: int, domain: str = "") -> None:
        """Add a member as admission does, and take all steps that follow."""
        wants = needs_standby(list(self.members.values()), self.wanted)
        self.add(number, STANDBY if wants else SPARE, domain)
        self.settle()

    def give(self, number: int, role: MemberRole) -> None:
        self.members[number].learner = role is not VOTER
        self.members[number].spare = role is SPARE

    def having(self, role: MemberRole) -> set[int]:
        return {number for number, member in self.members.items() if role_of(member) is role}

    def domains(self, role: MemberRole) -> Counter[str]:
        return Counter(self.members[number].failure_domain for number in self.having(role))

    def step(self) -> RoleStep | None:
        there = set(self.members) - self.lost - self.away
        return next_step(
            list(self.members.values()),
            1,
            wanted=self.wanted,
            ready=self.having(STANDBY) & there,
            lost=self.lost,
            present=there,
        )

    def settle(self) -> list[RoleStep]:
        """Take steps until none is due."""
        steps: list[RoleStep] = []
        while (step := self.step()) is not None:
            assert len(steps) < 100, f"it never settles: {steps[-6:]}"
            assert step.member_id != 1, "the leader, whose role was given by hand, moves"
            steps.append(step)
            self.give(step.member_id, step.role)
        return steps


def cluster(
    voters: str, standbys: str = "", spares: str = "", wanted: RoleNumbers | None = None
) -> Model:
    """Members numbered from 1: each letter is a failure domain, a dot stands for none."""
    model = Model(wanted or RoleNumbers())
    number = 0
    for role, domains in ((VOTER, voters), (STANDBY, standbys), (SPARE, spares)):
        for domain in domains:
            number += 1
            model.add(number, role, domain.strip("."))
    return model


@pytest.mark.parametrize(
    ("nodes", "voters", "standbys", "spares"),
    [
        (1, 1, 0, 0),
        (2, 1, 1, 0),
        (3, 3, 0, 0),
        (4, 3, 1, 0),
        (5, 3, 2, 0),
        (6, 3, 2, 1),
        (7, 3, 2, 2),
        (30, 3, 2, 25),
    ],
)
def test_roles_have_the_wanted_numbers(nodes: int, voters: int, standbys: int, spares: int) -> None:
    model = cluster(".")
    for number in range(2, nodes + 1):
        model.join(number)
    assert [len(model.having(role)) for role in MemberRole] == [voters, standbys, spares]


def test_roles_can_be_five_voters_without_a_standby() -> None:
    model = cluster(".", wanted=RoleNumbers(5, 0))
    for number in range(2, 10):
        model.join(number)
    assert [len(model.having(role)) for role in MemberRole] == [5, 0, 4]


def test_a_lost_voter_is_replaced_by_a_standby_and_that_by_a_spare() -> None:
    model = cluster("...", "..", "..")
    model.lost = {3}
    assert model.settle() == [
        RoleStep(3, STANDBY),
        RoleStep(4, VOTER),
        RoleStep(6, STANDBY),
        RoleStep(3, SPARE),
    ]
    model.lost = set()  # it comes back, and stays what it is
    assert model.settle() == []


def test_a_lost_standby_is_replaced_by_a_spare_that_is_there() -> None:
    model = cluster("...", "..", "..")
    model.lost = {4, 6}
    assert model.settle() == [RoleStep(7, STANDBY), RoleStep(4, SPARE)]


def test_without_a_standby_a_lost_voter_stays() -> None:
    model = cluster("...")
    model.lost = {3}
    assert model.settle() == []


def test_without_a_spare_a_lost_standby_keeps_its_place() -> None:
    model = cluster("...", "..")
    model.lost = {4}
    assert model.settle() == []


def test_two_voters_left_by_a_removal_become_one() -> None:
    model = cluster("..")
    model.settle()
    assert (model.having(VOTER), model.having(STANDBY)) == ({1}, {2})


def test_roles_given_by_hand_stay() -> None:
    members = [Member(id=1), Member(id=2), Member(id=3, learner=True)]
    numbers = RoleNumbers()
    everyone = {1, 2, 3}
    step = next_step(members, 1, wanted=numbers, ready={3}, lost={2}, present=everyone)
    assert step is None


def test_a_learner_that_lags_gets_no_vote() -> None:
    model = cluster(".", "..")
    members = list(model.members.values())
    step = next_step(members, 1, wanted=model.wanted, ready={2}, lost=set(), present={1, 2, 3})
    assert step is None


def test_no_vote_is_taken_while_a_standby_catches_up() -> None:
    """The lost voter's vote is gone, and the standby that is to get one lags for a moment."""
    model = cluster("..", "..")
    everyone = set(model.members)
    members = list(model.members.values())
    step = next_step(members, 1, wanted=model.wanted, ready=set(), lost=set(), present=everyone)
    assert step is None
    alone = next_step(members, 1, wanted=model.wanted, ready=set(), lost={3, 4}, present={1, 2})
    assert alone == RoleStep(2, STANDBY), "it is even, and nobody will make it odd"


def test_fewer_voters_are_wanted_than_there_are() -> None:
    model = cluster(".....", wanted=RoleNumbers(3, 1))
    model.settle()
    assert [len(model.having(role)) for role in MemberRole] == [3, 1, 1]


def test_a_vote_goes_to_the_domain_that_has_none() -> None:
    model = cluster("aab", "abc")
    model.lost = {3}
    steps = model.settle()
    assert steps[:2] == [RoleStep(3, STANDBY), RoleStep(5, VOTER)]
    assert model.domains(VOTER) == {"a": 1, "b": 1, "c": 1}


def test_voters_in_one_rack_spread_when_other_racks_come() -> None:
    model = cluster("a")
    for number, domain in enumerate("aaaabbcc", start=2):
        model.join(number, domain)
    assert model.domains(VOTER) == {"a": 1, "b": 1, "c": 1}
    assert [len(model.having(role)) for role in MemberRole] == [3, 2, 4]
    held = model.domains(VOTER) + model.domains(STANDBY)
    assert sorted(held.values()) == [1, 2, 2]


def test_roles_are_not_swapped_without_a_gain() -> None:
    for model in (
        cluster("aab", "aa", "aa"),  # the other domain has a voter already
        cluster("aab", "bb", "aabb"),
        cluster("...", "..", "...."),
        cluster("abc", "ab", "cc"),
    ):
        assert model.settle() == []


def test_roles_wait_for_a_member_that_copies_the_store() -> None:
    """A spare in a better place became a standby: nobody goes before it has caught up."""
    model = cluster("abb", "bbc")
    members = list(model.members.values())
    everyone = set(model.members)
    still = next_step(members, 1, wanted=model.wanted, ready={4, 5}, lost=set(), present=everyone)
    assert still is None
    done = next_step(members, 1, wanted=model.wanted, ready={4, 5, 6}, lost=set(), present=everyone)
    assert done is not None
    assert done.member_id in (4, 5, 6)


@pytest.mark.parametrize("seed", seeds(100))
def test_roles_always_settle_with_an_odd_number_of_voters(seed: int) -> None:
    random = Random(seed)
    model = Model(RoleNumbers(random.choice((1, 3, 5)), random.randrange(4)))
    model.add(1, VOTER, "a")
    for number in range(2, random.randrange(3, 31)):
        model.join(number, random.choice("abcd"))
        if random.random() < 0.3:
            model.lost ^= {random.choice(sorted(set(model.members) - {1}))}
        if random.random() < 0.1:
            gone = random.choice(sorted(set(model.members) - {1}))
            del model.members[gone]
            model.lost.discard(gone)
        model.settle()
        voters = model.having(VOTER)
        assert len(voters) % 2 == 1, f"seed {seed}: {voters}"
        assert len(voters) <= model.wanted.voters
    model.lost = set()
    model.settle()
    there = len(model.members)
    voters = min(model.wanted.voters, there - 1 + there % 2)
    assert len(model.having(VOTER)) == voters, f"seed {seed}"
    standbys = min(model.wanted.standbys, there - voters)
    spare_and_standby = len(model.having(STANDBY)) - standbys
    assert spare_and_standby == 0 or voters < model.wanted.voters, f"seed {seed}"


@pytest.mark.parametrize("seed", seeds(100))
def test_role_steps_keep_a_majority_connected(seed: int) -> None:
    random = Random(seed)
    model = Model(RoleNumbers(random.choice((1, 3, 5)), random.randrange(4)))
    model.add(1, VOTER, "a")
    for number in range(2, random.randrange(4, 12)):
        model.add(number, random.choice(list(MemberRole)), random.choice("ab"))
    for _ in range(30):
        others = sorted(set(model.members) - {1})
        model.lost = set(random.sample(others, random.randrange(3)))
        model.away = set(random.sample(others, random.randrange(3)))
        model.wanted = RoleNumbers(random.choice((1, 3, 5)), random.randrange(4))
        step = model.step()
        if step is None:
            continue
        before = model.having(VOTER)
        model.give(step.member_id, step.role)
        if before != (voters := model.having(VOTER)):
            there = voters - model.lost - model.away
            assert 2 * len(there) > len(voters), f"seed {seed}: {step} leaves {there} of {voters}"


def test_role_step_takes_the_vote_of_an_absent_member_first() -> None:
    model = cluster("....")
    model.away = {2}
    assert model.step() == RoleStep(2, STANDBY)
    model.away = {3, 4}  # without member 2, one of three would be there
    assert model.step() in (RoleStep(3, STANDBY), RoleStep(4, STANDBY))


def test_a_standby_that_is_not_reached_gets_no_vote_and_the_others_make_three() -> None:
    """One whose peer port is closed holds no data either, so it is never ready."""
    model = cluster(".", ".")
    model.away = {2}
    model.join(3)
    assert model.having(VOTER) == {1}
    model.join(4)
    assert model.having(VOTER) == {1, 3, 4}


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvshim.cluster.membership.roles.CHECK_SECONDS", 0.02)


@pytest.mark.parametrize(
    ("version", "demoted"), [(FIRST_NODE_VERSION - 1, []), (FIRST_NODE_VERSION, [2])]
)
async def test_lost_first_node_is_demoted_once_all_members_can_apply_that(version, demoted):
    """An older member would list it as etcd's learner, and its store would differ."""
    joined = [Member(id=number, managed=True, learner=number == 4) for number in (1, 3, 4)]
    roles = roles_of(
        Leadership(1, 1.0),
        [Member(id=2), *joined],
        ready=lambda: {4},
        reached=lambda: {1, 3, 4},
        now=itertools.count(step=100).__next__,
    )
    roles._version, roles._logger, roles._registry.demote = (
        ClusterVersion(version),
        Mock(),
        AsyncMock(),
    )
    for _ in range(2):  # the first look begins to count the absence
        await roles._take_step()
    assert [call.args[0] for call in roles._registry.demote.await_args_list] == demoted


async def test_roles_are_not_changed_by_a_former_leader():
    leadership, looks = Leadership(1, 1.0), []
    roles = roles_of(
        leadership,
        [Member(id=1), Member(id=2, managed=True)],
        reached=lambda: looks.append(leadership.leader_id) or {1},
    )
    running = asyncio.create_task(roles.run())
    # given one that leads when it begins to wait, and then no more
    leadership.observe(1, 1)
    await asyncio.sleep(0)
    leadership.observe(2, 2)
    await asyncio.sleep(0.1)
    assert looks == []
    # and one that leads again
    leadership.observe(1, 3)
    await async_wait_until(lambda: looks, 5)
    assert set(looks) == {1}
    running.cancel()
    leadership.stop()


async def test_roles_without_other_managed_members_read_no_store():
    leadership, asked = Leadership(1, 1.0), []
    members = [Member(id=1, managed=True), Member(id=2)]

    roles = roles_of(
        leadership,
        members,
        ready=lambda: asked.append("ready") or set(),
        numbers=lambda: asked.append("numbers"),
    )
    await roles._take_step()
    assert asked == []
    members.append(Member(id=3, managed=True))
    await roles._take_step()
    assert set(asked) == {"ready", "numbers"}


async def test_leader_that_loses_its_office_in_a_step_counts_absences_anew():
    leadership = Leadership(1, 1.0)
    roles = roles_of(leadership, [Member(id=1)])
    roles._absences.lost([2], set(), -1000.0)

    async def lose_the_office() -> bool:
        leadership.observe(2, 2)
        raise MemberIsNotLeader

    roles._take_step = lose_the_office  # type: ignore[method-assign]
    running = asyncio.create_task(roles.run())
    leadership.observe(1, 1)
    try:
        await async_wait_until(lambda: not roles._absences.lost([2], set(), 0.0), 5)
    finally:
        running.cancel()
        leadership.stop()


async def test_leader_clears_the_nospace_alarm_of_a_spare_alone():
    """A spare cannot propose, and a member that holds the data clears its own alarm."""
    leadership, full = Leadership(1, 1.0), {1, 2, 3, 4}
    cleared = asyncio.Event()

    async def clear(member_id: int) -> None:
        full.remove(member_id)
        cleared.set()

    roles = roles_of(
        leadership,
        [Member(id=1), Member(id=2, learner=True), Member(id=3, learner=True, spare=True)],
        full=full,
        clear_nospace=clear,
    )
    running = asyncio.create_task(roles.run())
    leadership.observe(1, 1)
    await asyncio.wait_for(cleared.wait(), 5)
    assert full == {1, 2, 4}
    running.cancel()
    leadership.stop()


@pytest.mark.parametrize(
    ("standbys", "lost", "present", "expected"),
    [
        ("", set(), {1, 2}, None),
        ("", {2}, {1}, None),
        (".", set(), {1, 2, 3}, RoleStep(3, VOTER)),
        (".", set(), {1, 3}, None),
        (".", {2}, {1, 3}, RoleStep(2, STANDBY)),
    ],
)
def test_pair_with_a_tie_breaker_changes_only_for_a_standby(standbys, lost, present, expected):
    members, ready = list(cluster("..", standbys).members.values()), present - {1, 2}
    facts = {"ready": ready, "lost": lost, "present": present}
    assert next_step(members, 1, wanted=RoleNumbers(), has_tie_breaker=True, **facts) == expected
