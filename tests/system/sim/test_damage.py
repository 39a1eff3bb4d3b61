"""Members repair themselves without losing a committed entry, and bugs in that are found.

Disks are rolled back, logs damaged and stores replaced, also with power cuts during the repair. No
member may break a promise that it has forgotten, and all must heal if a majority is intact.
"""

from collections import Counter
from dataclasses import replace
from unittest.mock import patch

import pytest

from raft.core import election, node, rollback
from raft.core.messages import AppendRequest
from raft.core.replica import Replica
from raft.core.types import UNKNOWN_TERM
from tests.support.seeds import seeds
from tests.system.sim import safety
from tests.system.sim.damage import DamageSimulation, FragileDisk
from tests.system.sim.safety import Unsafe
from tests.system.sim.simulation import Failure


@pytest.mark.long
@pytest.mark.seeded
def test_damaged_members_heal_and_lose_no_committed_entry() -> None:
    counts = sum((DamageSimulation(seed).survive() for seed in seeds(40)), Counter())
    assert counts["healed"] > counts["needs an operator"]
    assert set(counts) >= {
        "rollback that a heartbeat reveals",
        "rollback that the files reveal",
        "damaged log",
        "lost store",
        "two at once",
        "power cut in a repair",
    }


def forget_rollback(disk, term) -> None:
    if term != UNKNOWN_TERM:
        disk.refill_term = term


def trust_own_term(r, survey, m, right=rollback.on_message) -> None:
    right(r, survey, replace(m, term=r.term))


def follow_meanwhile(r, survey, m, right=rollback.on_message) -> None:
    right(r, survey, m)
    if isinstance(m, AppendRequest) and election.check_term(r, m):
        node._dispatch(r, m)


def drop_log_with_store(disk, store, right=FragileDisk.replace_store) -> None:
    right(disk, store)
    disk.log.reset(store.index, store.term)
    disk._hard_state = disk.hard_state._replace(commit=store.index)


def is_unsafe(seed: int) -> bool:
    try:
        DamageSimulation(seed).run()
    except Failure as failure:
        return isinstance(failure.__cause__, Unsafe)
    return False


BUGS = {
    "forget the rollback": patch.object(FragileDisk, "save_refill_term", forget_rollback),
    "vote before the refill": patch.object(Replica, "awaits_refill", False),
    "trust the own term": patch.object(rollback, "on_message", trust_own_term),
    "acknowledge while asking": patch.object(rollback, "on_message", follow_meanwhile),
    "take one answer": patch.object(rollback, "has_majority", lambda _: True),
    "take old answers": patch.object(rollback, "is_fresh", lambda *_: True),
    "drop the log with the store": patch.object(FragileDisk, "replace_store", drop_log_with_store),
}
FIRST_SEEDS = {"take one answer": 1115}
"""Where the search begins for a bug that few runs show."""


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", BUGS)
def test_simulation_finds_a_bug_in_the_repair(bug: str) -> None:
    first = FIRST_SEEDS.get(bug, 0)
    # An illegal state would end the run before the bug does its harm.
    with BUGS[bug], patch.object(safety, "check_state", lambda _: None):
        assert any(is_unsafe(seed) for seed in range(first, first + 500))


@pytest.mark.long
def test_simulation_finds_an_illegal_state() -> None:
    with BUGS["acknowledge while asking"], pytest.raises(Failure, match=r"IllegalState.*follow"):
        all(DamageSimulation(seed).run() for seed in range(100))
