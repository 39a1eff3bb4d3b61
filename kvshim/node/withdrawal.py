"""Turns clients away from a member that has withdrawn, and keeps it from leading.

`cluster.integrity.self_repair` decides when that begins and ends. Event loop.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from kvshim.base.errors import MemberWithdrawn
from kvshim.node.components import Components

RESIGN_SECONDS: Final = 0.5
"""How often a withdrawn member looks whether it has been elected."""


async def enforce_withdrawal(parts: Components, turn_away: Callable[[], None]) -> None:
    """Run until cancelled. `turn_away` ends what clients have open when the member withdraws."""
    context, store = parts.context, parts.integrity.corruption_handler
    while True:
        if not store.is_withdrawn:
            await context.withdrawn.wait()
        if context.withdrawn.is_set():
            context.withdrawn.clear()
            await parts.end_watches_if_damaged()
            turn_away()
            parts.delivery.hub.fail_streams(MemberWithdrawn)
        await context.log.resign()
        await asyncio.sleep(RESIGN_SECONDS)
