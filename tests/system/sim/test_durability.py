"""A few runs find a message that leaves before its promise is on disk, without a lucky crash."""

import pytest

from tests.support.planted import patched
from tests.system.sim import bugs, durability_bugs
from tests.system.sim.simulation import Failure, Simulation

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.timeout(600)]

SEEDS_MAX = 30
"""As many as CI runs on files."""
DISKS = {"memory": {"files": False}, "files": {"files": True}, "full-stack": {"full_stack": True}}


@pytest.mark.parametrize(
    ("bug", "disk", "lost"),
    [
        (bugs.forget_the_vote, "memory", "vote"),
        (bugs.request_votes_before_persisting, "memory", "term|vote|entry"),
        (durability_bugs.vote_before_persisting, "memory", "term|vote"),
        (durability_bugs.acknowledge_appends_at_once, "memory", "entry"),
        (durability_bugs.save_a_vote_only_with_a_new_term, "files", "vote"),
        (durability_bugs.save_a_term_only_with_a_new_vote, "files", "term"),
        (durability_bugs.append_without_an_fsync, "files", "entry"),
        (durability_bugs.append_without_an_fsync, "full-stack", "entry"),
        (bugs.hard_state_without_an_fsync, "files", "term|vote"),
    ],
)
def test_simulation_finds_a_promise_that_is_not_durable(bug, disk: str, lost: str):
    with patched(bug()), pytest.raises(Failure, match=f"Unsafe: ({lost}) is not durable"):
        all(Simulation(seed, **DISKS[disk]).run() for seed in range(SEEDS_MAX))
