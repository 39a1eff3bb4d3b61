"""The interface for handling damaged or inconsistent stores.

A member takes the leader's store (`cluster.integrity.replacement`), and a front end rebuilds its
cache (`kvshim.node.front_ends.cache`). Event loop; damage may be found on any thread.
"""

from collections.abc import Iterable, Sequence
from typing import Protocol

from kvshim.admin.calls import AdminHandler
from kvshim.admin.status import Cause
from kvshim.base.component import Job
from kvshim.cluster.integrity.divergence import CorruptMembers, Divergence
from kvshim.cluster.integrity.store_survey import StoreSurvey


class CorruptionHandler(CorruptMembers, Protocol):
    """Handles stores that are damaged, or differ from the other members'."""

    survey: StoreSurvey
    divergence: Divergence
    """The handler creates both: they report to it, and a repair ends with a comparison."""

    @property
    def replaced_total(self) -> int:
        """How often this member's store was replaced since the node started."""
        ...

    @property
    def has_failed(self) -> bool:
        """True once an attempt to replace the damaged store in use has failed. Any thread."""
        ...

    @property
    def is_withdrawn(self) -> bool:
        """True while a member turns clients away because of damage in its store."""
        return False

    def causes(self) -> Iterable[Cause]:
        """The known damage, for `kvshim status`."""
        ...

    def is_rebuilding(self) -> bool:
        """Is the only copy of the store being rebuilt from its own rows?"""
        return False

    def is_stuck(self) -> bool:
        """Does an entry wait for a repair that only the operator can bring about?"""
        return False

    def is_upkeep_stuck(self) -> bool:
        """Has a compaction or a vacuum met damage that could not be repaired?"""
        return False

    def needs_no_held_entry(self) -> bool:
        """May a linearizable read skip the entries that apply holds back? Raises `RequestError`."""
        return False

    def will_end(self, _problem: Cause, /) -> bool:
        """Is a problem part of a repair in progress, whose own message is enough?"""
        return False

    def jobs(self) -> Sequence[Job]:
        """The background work while the node serves."""
        ...

    def starting_jobs(self) -> Sequence[Job]:
        """The background work before that, while the log is replayed."""
        ...

    async def before_serving(self) -> None:
        """Keep clients waiting while the first check of a doubted store is quick."""
        await self.survey.first_check.briefly()

    async def on_scrub_damage(self, reason: str, /) -> None:
        """Called when the scrubber finds damage; returns when it may continue."""

    async def stop(self) -> None:
        """Cancel a replacement in progress."""

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """The handlers for the operator's calls."""
        ...
