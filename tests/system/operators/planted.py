"""Runs kvshim with a known fault, to prove that a bad week or a bad day reveals it.

A process started by `program` replaces a function and then runs kvshim. Each fault is one that real
operators met, and that has been fixed.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).parents[3]
START = """
import sys
sys.path.insert(0, {repository!r})
from tests.system.operators.planted import main
sys.exit(main())
"""


def status_tries_nothing() -> None:
    """The status assumes that reads and writes succeed."""
    from kvshim.cluster.operator import status

    right = status.with_diagnosis

    def with_diagnosis(found: Mapping[str, Any], **rest: Any) -> dict[str, Any]:
        return right(found, **{**rest, "reads": True, "writes": True})

    status.with_diagnosis = with_diagnosis


def who_ever_started_counts() -> None:
    """Members may be removed if enough others have ever started, running or not."""
    from kvshim.cluster.membership import members
    from kvshim.cluster.membership.reconfiguration import PeerConnections

    right = members.check_remove

    def check_remove(voters: Sequence[Any], leaving: int, _connections: PeerConnections) -> None:
        right(voters, leaving, PeerConnections(own_id=0))

    members.check_remove = check_remove


def a_new_member_asks_nobody() -> None:
    """An empty disk and --initial-cluster suffice to begin a cluster."""
    from kvshim.node.startup import forming

    async def wait_for_all(*_arguments: Any) -> dict[int, int]:
        return {}

    forming.wait_for_all = wait_for_all


def a_lost_log_is_made_anew() -> None:
    """A store without its log is taken for that of a member that waits for its first snapshot."""
    from kvshim.node.startup import storage
    from kvshim.node.startup.start_check import DataDirContents

    right = storage.check_start

    def check_start(facts: Any) -> DataDirContents:
        if facts.log is None and facts.joined is not None:
            return DataDirContents.JOINED
        return right(facts)

    storage.check_start = check_start


IN_BAD_WEEKS = {
    "status-tries-nothing": (status_tries_nothing, "three/flags 0 kill:a+1 kill:b"),
    "who-ever-started-counts": (who_ever_started_counts, "three/flags 0 kill:a+1 remove:b"),
    "a-new-member-asks-nobody": (a_new_member_asks_nobody, "three/flags 0 lost-disk:follower"),
    "a-lost-log-is-made-anew": (a_lost_log_is_made_anew, "three 0 lost-log:c"),
}
"""A fault, and a week that reveals it."""


def sole_voter_ignores_damage() -> None:
    from kvshim.cluster.integrity.self_repair import SelfRepair

    SelfRepair.report = lambda *_: None


def reachable_voters_count() -> None:
    """The leader's status trusts every voter that it is connected to."""
    from kvshim.cluster.operator import status

    right = status.with_diagnosis
    status.with_diagnosis = lambda found, **rest: right(
        found, **{**rest, "reported": (), "failing": set()}
    )


def advice_ignores_backups() -> None:
    from kvshim.cluster.operator.newest_data import DataComparison, Origin

    DataComparison.choices = property(
        lambda self: [each for each in self.candidates if each.origin is not Origin.BACKUPS][:1]
    )


def empty_node_ignores_backups() -> None:
    from kvshim.backup.component import Backups

    right = Backups.causes
    Backups.causes = lambda self: [each for each in right(self) if each.code != "started-empty"]


def unusable_store_is_refused() -> None:
    from kvshim.node.startup import store_repair

    store_repair.store_damage = lambda _: ""


ON_BAD_DAYS = {
    "bad-page-of-1": (sole_voter_ignores_damage, "no reads"),
    "old-images-of-all-of-3": (reachable_voters_count, "no reads"),
    "survivor-is-behind-of-3": (advice_ignores_backups, "lost"),
    "reimaged-of-1": (empty_node_ignores_backups, "lost"),
    "bad-header-of-3": (unusable_store_is_refused, "unhealed"),
}
"""For a bad day, a fault of 0.3.0 and the kind of failure that reveals it."""


def program(name: str) -> tuple[str, ...]:
    """The command that starts kvshim with a fault."""
    return sys.executable, "-c", START.format(repository=str(REPOSITORY)), name


def main() -> int:
    """Plant the fault that the first argument names, then run kvshim with the others."""
    name = sys.argv.pop(1)
    plant = (IN_BAD_WEEKS | ON_BAD_DAYS)[name][0]
    plant()
    from kvshim.cli.main import main as kvshim

    return kvshim()
