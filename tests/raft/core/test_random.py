"""Random series of short terms, as in figure 8 of the paper: all members apply the same entries.

Logs diverge here far more often than in `tests/system/sim`, and some entries exceed a probe.
"""

import random

import pytest

from raft.core import Entry
from raft.core.messages import AppendRequest
from raft.core.replication import PROBE_BYTES_MAX
from tests.raft.core.cluster import Cluster
from tests.support.seeds import seeds

SIZES = (1, PROBE_BYTES_MAX + 1, 2 * PROBE_BYTES_MAX)
TERMS = 100


def run_term(cluster: Cluster, rng: random.Random, candidate: int, *others: int) -> None:
    """All members restart. If the candidate wins, it reaches some others, one after another."""

    def run(unreached: tuple[int, ...]) -> None:
        cluster.run_for(1, lost=lambda m: isinstance(m, AppendRequest) and m.to in unreached)

    for member in cluster.members:
        cluster.play(f"crash {member}", f"restart {member}")
    cluster.play(f"campaign {candidate}")
    for reached in range(rng.choice((0, 0, 1, 2, 2)) + 1):
        run(unreached=others[reached:])
    cluster.play(f"propose-size {candidate} {rng.choice(SIZES)}")
    run(unreached=others if rng.random() < 0.9 else ())


@pytest.mark.parametrize("seed", seeds(6))
def test_members_apply_the_same_entries_through_short_terms(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster().play(f"options append_bytes_max={rng.choice((1, 1 << 20))}", "add 1 2 3")
    applied: dict[int, Entry] = {}
    order = [1, 2, 3]
    for _ in range(TERMS):
        # Mostly two rivals take turns, and each reaches the other one last.
        order = order[::-1] if rng.random() < 0.8 else rng.sample(order, 3)
        run_term(cluster, rng, *order)
        for member in cluster.members.values():
            for entry in member.log.kept:
                if entry.index <= member.applied:
                    assert applied.setdefault(entry.index, entry) == entry
    assert len(applied) > TERMS / 20

    cluster.run_for(100)
    first, *others = cluster.members.values()
    assert all((m.log.kept, m.applied) == (first.log.kept, first.log.last_index) for m in others)
