"""The leader clears the alarms of removed members, which would block all writes. Event loop."""

from functools import partial
from typing import Final

from kvshim.base.errors import RequestError, StorageError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.membership.context import MemberContext
from kvshim.store.apply.members import removed_of

CHECK_SECONDS: Final = 5.0


async def clear_removed_alarms(context: MemberContext) -> None:
    """Run until cancelled."""
    await run_periodically(
        partial(_step, context),
        CHECK_SECONDS,
        retry_on=(RequestError, StorageError),
        wake=context.registry.changed,
    )


async def _step(context: MemberContext) -> None:
    alarms = context.alarms
    if not alarms.active or not context.leadership.leads or not context.config.self_repair:
        return
    with context.store.read_meta() as view:
        removed = removed_of(view)  # an operator's alarm may name an id that was never a member
    for member in sorted(alarms.corrupt & removed):
        await context.proposals.change_corrupt(member, raised=False)
    for member in sorted(alarms.nospace & removed):
        await context.proposals.clear_nospace(member)
