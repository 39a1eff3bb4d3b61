"""The ledger: what has been sent about each problem and repair. Pure.

Members exchange and merge their ledgers. For each key the higher version wins, so the result
depends neither on their clocks nor on the order of the merges.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from kvshim.admin.status import Cause

ENTRIES_MAX: Final = 300

OWN: Final = "own/"
"""The prefix of keys about this node's start or exit. Only it can end them."""


@dataclass(frozen=True, slots=True)
class LedgerEntry:
    """The last message about one key."""

    version: int
    sent_at: float
    """In Unix seconds."""
    problem: Cause | None = None
    """None after its end, and for a repair."""
    relapses: int = 0
    """How many times in a row the problem came back within a day."""


type Ledger = Mapping[str, LedgerEntry]


def merged(ledger: Ledger, other: Ledger) -> Ledger:
    """The later entry for each key. Beyond `ENTRIES_MAX`, the oldest ended ones are dropped."""
    both = sorted([*ledger.items(), *other.items()], key=lambda e: (e[1].version, e[1].sent_at))
    kept = sorted(dict(both).items(), key=lambda e: (bool(e[1].problem), e[1].sent_at, e[0]))
    return dict(kept[-ENTRIES_MAX:])


def shared(ledger: Ledger) -> Ledger:
    """The entries for other members."""
    return {key: entry for key, entry in ledger.items() if not key.startswith(OWN)}
