"""A seeded series of faults on one pair under load. `make pair-faults` runs hundreds."""

import itertools
import os
import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from kvshim.base.errors import KvshimError
from tests.support.waiting import wait_until
from tests.system.cluster.member import Member
from tests.system.pair.destinations import FailingDestination
from tests.system.pair.faults import Fault, on_loop_disks, repair, strike
from tests.system.pair.load import Pauses, checked_load
from tests.system.pair.pair import SECONDS_MAX, Pair, failures_tolerated

CLAIM_SECONDS = 4.0
"""By then both members have usually tried to claim."""

RENEWAL_SECONDS = 0.3


class Circumstance(StrEnum):
    READY = "ready"
    """Status has just said that one may fail, so one member must continue."""
    RENEWAL = "during a renewal"
    """The renewal that follows the last fault."""
    BRIEF = "brief"
    """The fault ends at about the time of the claims."""
    DESTINATION_DOWN = "destination down"
    """The pause counts from the destination's return."""


@dataclass(frozen=True, slots=True)
class Blow:
    fault: Fault
    role: str
    circumstance: Circumstance

    def __str__(self) -> str:
        return f"{self.circumstance}: {self.fault} of the {self.role}"


@dataclass(frozen=True, slots=True)
class Effect:
    blow: Blow
    pause_seconds: float | None
    """None if the fault was repaired without waiting for a write."""
    load_average: float


def plan(count: int, seed: int) -> list[Blow]:
    """Each 100 have every fault of either role in every circumstance."""
    choices = random.Random(seed)
    ready, renewal, brief, down = Circumstance
    order = (ready, renewal, ready, ready, down, ready, renewal, ready, brief, ready)
    kinds = list(itertools.product(Fault, ("leader", "follower")))
    decks = {each: [] for each in Circumstance}
    blows = []
    for circumstance in itertools.islice(itertools.cycle(order), count):
        decks[circumstance] = decks[circumstance] or choices.sample(kinds, len(kinds))
        blows.append(Blow(*decks[circumstance].pop(), circumstance))
    return blows


class Series:
    """`pair` has not started, and is in network namespaces."""

    def __init__(self, pair: Pair, destination: FailingDestination, seed: int) -> None:
        self._pair, self._destination, self._seed = pair, destination, seed
        self._choices = random.Random(seed)

    def run(self, blows: Sequence[Blow], report: Callable[[Effect], None]) -> int:
        """Returns the number of acknowledged writes in the checked history."""
        pair = self._pair
        steps = {
            Circumstance.READY: self._when_ready,
            Circumstance.RENEWAL: self._during_renewal,
            Circumstance.BRIEF: self._briefly,
            Circumstance.DESTINATION_DOWN: self._with_destination_down,
        }
        with on_loop_disks(pair):
            pair.start()
            pair.turn_on()
            with checked_load(pair, self._seed) as traffic:
                for blow in blows:
                    report(Effect(blow, steps[blow.circumstance](blow), os.getloadavg()[0]))
        return len(traffic.record.acknowledged())

    def _when_ready(self, blow: Blow) -> float:
        self._restore()
        victim = self._victim(blow)
        with Pauses(self._pair) as pauses:
            return self._require_one_writer(pauses, self._strike(blow, victim))

    def _during_renewal(self, blow: Blow) -> None:
        victim, before = self._victim(blow), self._destination.ballots()
        repair(self._pair)
        wait_until(lambda: self._destination.ballots() - before, SECONDS_MAX, self._pair.log_tails)
        time.sleep(RENEWAL_SECONDS * self._choices.random() ** 2)
        with Pauses(self._pair) as pauses:
            struck = self._strike(blow, victim)
            time.sleep(CLAIM_SECONDS)
            assert len(pauses.writers(struck)) <= 1, f"two writers; {blow}"

    def _briefly(self, blow: Blow) -> None:
        self._restore()
        self._strike(blow, self._victim(blow))
        time.sleep(self._choices.uniform(0.5, 3.0))

    def _with_destination_down(self, blow: Blow) -> float:
        self._restore()
        with self._destination.down():
            self._wait_status(0)
            self._strike(blow, self._victim(blow))
            time.sleep(CLAIM_SECONDS)
        with Pauses(self._pair) as pauses:
            return self._require_one_writer(pauses, time.monotonic())

    def _require_one_writer(self, pauses: Pauses, struck: float) -> float:
        """Returns its pause."""
        seconds = pauses.longest(pauses.wait_writer())
        if all(each.running and not each.paused for each in self._pair.members):
            time.sleep(max(0.0, struck + CLAIM_SECONDS - time.monotonic()))
        time.sleep(self._choices.uniform(0.2, 1.0))
        assert len(pauses.writers(struck)) == 1, "two writers"
        return seconds

    def _restore(self) -> None:
        repair(self._pair)
        self._wait_status(1)

    def _wait_status(self, failures: int) -> None:
        """Believe the first such answer of either member."""
        asked = self._choices.choice(self._pair.members)
        wait_until(
            lambda: failures_tolerated(asked) == failures,
            SECONDS_MAX,
            self._pair.log_tails,
            ignoring=KvshimError,
            every=0.2,
        )

    def _victim(self, blow: Blow) -> Member:
        return self._pair.leader_and_follower()[blow.role == "follower"]

    def _strike(self, blow: Blow, victim: Member) -> float:
        """Returns a time at which the fault was in effect."""
        strike(self._pair, blow.fault, victim, self._choices)
        return time.monotonic()
