"""Checks the whole store at once, when there is a reason to doubt it. Event loop."""

from __future__ import annotations

from typing import Final

from kvshim.base.errors import CorruptStore
from kvshim.cluster.membership.context import MemberContext
from kvshim.store.mvcc.scrub import Scrub

ROWS_DAMAGED: Final = "stored data failed verification"
"""Names no key, because findings are sent in notifications."""


async def check_store(context: MemberContext) -> str:
    """What is wrong with the store; empty if it is intact. Raises `StorageError` if unknown."""
    store, on_thread = context.store, context.reader.on_thread
    scrub = Scrub(store)

    def check_pages() -> str:
        generation = store.enter()
        try:
            return generation.backend.quick_check()
        finally:
            generation.leave()

    try:
        while not scrub.finished:
            if await on_thread(scrub.step):
                return ROWS_DAMAGED
        return "a page failed SQLite's integrity check" if await on_thread(check_pages) else ""
    except CorruptStore as error:
        return str(error)
