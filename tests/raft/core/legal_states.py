"""Checks a member against the table of legal states at the top of `raft/core/replica.py`."""

from pathlib import Path

from raft.core import Role
from raft.core.replica import Replica
from raft.core.types import UNKNOWN_TERM

_ACTIVITIES = {Role.PRE_CANDIDATE: "pre-vote", Role.CANDIDATE: "campaign", Role.LEADER: "lead"}


class IllegalState(Exception):
    """Not an `AssertionError`, so that no test takes it for the harm that a planted bug does."""


def _read_table() -> set[tuple[str, str, str]]:
    source = (Path(__file__).parents[3] / "raft/core/replica.py").read_text()
    rows = map(str.split, source.partition("may also\n")[2].partition("\n\n")[0].splitlines())
    return {(loss, conflict, each) for loss, conflict, *may in rows for each in ("-", *may)}


LEGAL = _read_table()


def _conflict(r: Replica) -> str:
    if r.is_forked:
        return "has_conceded" if r.has_conceded else "is_forked"
    return "refuses_term" if r.refuses_term else "-"


def check_state(r: Replica) -> None:
    """Raises `IllegalState`."""
    loss = "seeks_term" if r.seeks_term else "awaits_refill" if r.awaits_refill else "-"
    state = loss, _conflict(r), _ACTIVITIES.get(r.role, "follow" if r.leader else "-")
    if state not in LEGAL:
        raise IllegalState(f"member {r.id} is in the state {state}")
    if r.seeks_term != (r.refill_term == UNKNOWN_TERM):
        raise IllegalState(f"member {r.id} has the refill term {r.refill_term} in {state}")
