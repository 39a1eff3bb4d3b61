"""Logs the damage that reads and apply find, and passes it to its handler. Any thread."""

from collections.abc import Callable
from typing import Final

from kvshim.base.errors import CorruptStore, DamagedRow
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.membership.context import MemberContext
from kvshim.logs import LogEvent

ROWS_REMEMBERED: Final = 100
"""Clients retry, but each of this many rows is logged once."""


class FoundDamage:
    """The `ApplyHooks` about damage.

    The handler needs the machine, so it is created later, but before the machine starts.
    """

    def __init__(self, context: MemberContext, handler: Callable[[], CorruptionHandler]) -> None:
        self._context = context
        self._handler = handler
        self._is_front_end = bool(context.config.datastore_endpoint)
        self._logged: set[tuple[int, str]] = set()

    def on_corrupt(self, error: CorruptStore) -> bool:
        """Report damage, and return whether the node can continue.

        Damage stops no Raft member: without a source, it waits for the operator.
        """
        return self._report(error) or not self._is_front_end

    def may_withhold(self, error: DamagedRow) -> bool:
        """A front end exits for a replacement instead, unless its start has found none."""
        if self._is_front_end and not self._handler().has_failed:
            return False
        return not self._report(error) or self._handler().has_failed

    def is_damaged(self) -> bool:
        return self._handler().is_damaged

    def _report(self, error: CorruptStore) -> bool:
        if isinstance(error, DamagedRow):
            self._log(error.location)
            self._context.damaged_key.record(self._context.store.backend.path, [error])
        return self._handler().on_corrupt(error)

    def _log(self, location: str) -> None:
        row = self._handler().replaced_total, location
        if row in self._logged:
            return
        if len(self._logged) >= ROWS_REMEMBERED:
            self._logged.clear()
        self._logged.add(row)
        reason = "the row differs from what was written"
        self._context.logger.error(LogEvent.DAMAGE_FOUND, place=location, reason=reason)
