"""Checks the whole store at once, when there is a reason to doubt it. Event loop."""

from __future__ import annotations

from typing import Final

from kvshim.cluster.membership.context import MemberContext
from kvshim.logs import LogEvent
from kvshim.store.mvcc.scrub import Scrub

ROWS_DAMAGED: Final = "stored data failed verification"
"""Names no key, because findings are sent in notifications."""


async def check_store(context: MemberContext) -> str:
    """What is wrong with the store; empty if it is intact. Raises `StorageError` if unknown."""
    scrub = Scrub(context.store)
    try:
        while not scrub.finished:
            if found := await context.reader.on_thread(scrub.step):
                place, reason = found[0].location, found[0].reason
                context.logger.error(LogEvent.DAMAGE_FOUND, place=place, reason=reason)
                return ROWS_DAMAGED
    finally:
        scrub.cancel()
    return ""
