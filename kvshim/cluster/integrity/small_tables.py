"""The hash of this member's leases, users and alarms, which have no checksums. Event loop.

These tables have no history either. So a member can hash them as of a log entry only until it
applies the next change of them.
"""

import asyncio
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.cluster.membership.context import MemberContext
from kvshim.store.mvcc.hashing import hash_small_tables

APPLY_SECONDS_MAX: Final = 2.0
APPLY_POLL_SECONDS: Final = 0.02


async def small_tables_at(context: MemberContext, index: int) -> int | None:
    """The hash as of the entry `index`; None if this member cannot tell."""
    store = context.store

    def read() -> int:
        with store.read() as view:
            return hash_small_tables(view)

    try:
        async with asyncio.timeout(APPLY_SECONDS_MAX):
            while store.applied_index < index:  # noqa: ASYNC110 - it is rare
                await asyncio.sleep(APPLY_POLL_SECONDS)
        hashed = await context.reader.on_thread(read)
    except TimeoutError, StorageError:  # the read has reported any damage
        return None
    return hashed if store.small_tables_index <= index else None
