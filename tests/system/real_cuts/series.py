"""A series of power cuts on one new cluster. The seed decides all but the exact instants."""

import itertools
import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from tests.support.process import ServerError
from tests.system.real_cuts import moments
from tests.system.real_cuts.machines import Site
from tests.system.real_cuts.moments import Moment


class Setup(NamedTuple):
    """What a series runs on."""

    file_system: str
    writers: int
    members: int
    by_flags: bool
    """Is the cluster formed as etcd's is? If not, by a first node and `kvshim join`."""
    batch_interval: str = "1s"


@dataclass(slots=True)
class Tally:
    """What a series has done, also if it failed."""

    cuts: Counter[str] = field(default_factory=Counter)
    """By moment."""
    acknowledged: int = 0
    events: Counter[str] = field(default_factory=Counter)


def plan(setup: Setup, cuts: int) -> list[Moment]:
    """The moments of a series with at least this many cuts."""
    joins = 0 if setup.by_flags else setup.members - 1
    first, last = [moments.first_start, *[moments.join] * joins], moments.LAST[setup.members]
    usual = itertools.cycle(moments.USUAL[setup.members])
    while sum(map(moments.cuts_of, [*first, last])) < cuts:
        first.append(next(usual))
    return [*first, last]


def run_series(
    directory: Path, setup: Setup, seed: str, planned: Sequence[Moment], tally: Tally
) -> None:
    """Cut the power at these moments, and check after each. Raises `Refused`, `Lost`."""
    founders = setup.members if setup.by_flags else 1
    choices, interval = random.Random(seed), f"--backend-batch-interval={setup.batch_interval}"
    with Site(directory, setup.file_system, founders, setup.writers, choices, interval) as site:
        if not setup.by_flags:
            site.members[0].peer_flags = ()
        tally.events = site.events
        for moment in planned:
            try:
                moment(site)
                site.check()
                if moment is moments.first_start and not setup.by_flags:
                    moments.add_node(site.members[0])  # a learner would make it take port 2380
                if len(site.members) == setup.members:
                    site.wait_voters()
            except (AssertionError, ServerError) as failure:
                failure.add_note(f"at cut {site.cuts}, {moment.__name__}, of {setup}, seed {seed}")
                raise
            finally:
                tally.cuts[moment.__name__] += site.cuts - tally.cuts.total()
                tally.acknowledged = site.ledger.count
        site.check_backups()
