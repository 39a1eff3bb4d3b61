"""What a caller asks of an import, and what it learns."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.base.advice import finding_and_steps
from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress, no_progress
from kvshim.store.exchange.load import LoadedStore

ACCEPT_MISSING_WRITES: Final = "--accept-missing-writes"


class ImportChecks(enum.Enum):
    """Each level adds to the previous one."""

    NONE = enum.auto()
    """For a copy that is only inspected."""
    TRIAL = enum.auto()
    """Compare with a second read. The source may be in use."""
    WARN = enum.auto()
    """Watch a live source for writers. Missing writes are accepted, with a warning."""
    STRICT = enum.auto()
    """Watch for longer, and fail on any warning."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    checks: ImportChecks = ImportChecks.STRICT
    bump_revision: int | None = None
    """None derives the amount from the clock."""
    skip_hash_check: bool = False
    """For kine's file, this skips the full check."""
    accept_lost_entries: bool = False
    progress: Progress = no_progress
    used_revision: int = 0
    """The revision of the data that the import replaces."""
    loss_option: str = "--accept-lost-entries"
    """How the running command spells `accept_lost_entries`."""
    can_accept: bool = True
    """Whether the running command has the option `ACCEPT_MISSING_WRITES`."""

    def tolerate(self, warnings: Sequence[str]) -> Sequence[str]:
        """Return the warnings, or raise them as one `KvshimError` if the import is strict."""
        if warnings and self.checks is ImportChecks.STRICT:
            findings, advice = zip(*map(finding_and_steps, warnings), strict=True)
            finding, steps = "; ".join(findings), [step for steps in advice for step in steps]
            way_on = f"; to accept that loss, pass {ACCEPT_MISSING_WRITES}" * self.can_accept
            raise KvshimError(f"{finding}. Nothing was imported{way_on}").with_advice(steps)
        return warnings


@dataclass(frozen=True, slots=True)
class ImportReport:
    found: LoadedStore
    """The store before its revision was raised by `bumped`."""
    bumped: int
    notes: tuple[str, ...]
    """Sentences on what was checked, and on what this kind of source cannot provide."""
    warnings: tuple[str, ...]
    """Why writes may be missing, each without a final period."""
    has_source_revisions: bool
    """False if the source has no revisions, so that the keys were numbered from 1."""
    damage: str = ""
    """One of the notes, if the source has damage that has cost no key."""
