"""Runs kvshim with a fault of 0.2.0 put back, to show that random histories find it."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.system.database_histories.model import Route

START = """
import sys
sys.path.insert(0, {repository!r})
from tests.system.database_histories.planted import main
sys.exit(main())
"""


@dataclass(frozen=True, slots=True)
class Planted:
    """A fault, the route and the `steps` that histories choose from, and the check that fails."""

    plant: Callable[[], None]
    route: Route
    steps: tuple[str, ...]
    check: str


def old_primary_is_believed() -> None:
    """No timeline supersedes another."""
    from pglog.identity import SeenTimelines

    assert SeenTimelines.is_superseded
    SeenTimelines.is_superseded = lambda _self, _timeline: False


def cache_of_another_log_is_deleted() -> None:
    """A cache is only protected while the database is empty."""
    from kvshim.node.front_ends import bootstrap

    right = bootstrap.check_cache

    def check_cache(*arguments: Any, begun: bool, **rest: Any) -> None:
        if not begun:
            right(*arguments, begun=begun, **rest)

    assert bootstrap.unusable_state
    bootstrap.check_cache, bootstrap.unusable_state = check_cache, lambda *_: None


def warnings_stay_hidden() -> None:
    """The role's `client_min_messages` applies to commits."""
    from pglog import guard

    setting = "set_config('client_min_messages', 'warning', true)"
    assert setting in guard._CONDITIONS["{commits}"]
    guard._CONDITIONS["{commits}"] = guard._CONDITIONS["{commits}"].replace(setting, "''")


PLANTED = {
    "old-primary": Planted(
        old_primary_is_believed,
        Route.PROXY,
        ("standby", "promote", "old-returns", "misroute", "reroute"),
        "timeline",
    ),
    "wiped-caches": Planted(
        cache_of_another_log_is_deleted,
        Route.HOSTS,
        ("backup", "empty", "replace", "restart"),
        "last copy",
    ),
    "hidden-warning": Planted(
        warnings_stay_hidden,
        Route.PGBOUNCER,
        ("set", "standby", "standby-away", "standby-back", "cancel"),
        "unconfirmed",
    ),
}


def program(name: str) -> tuple[str, ...]:
    """The command that starts kvshim with a fault."""
    return sys.executable, "-c", START.format(repository=str(Path(__file__).parents[3])), name


def main() -> int:
    """Plant the fault that the first argument names, then run kvshim with the others."""
    PLANTED[sys.argv.pop(1)].plant()
    from kvshim.cli.main import main as kvshim

    return kvshim()
