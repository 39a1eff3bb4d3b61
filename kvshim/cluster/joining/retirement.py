"""`kvshim remove-node`, also for the only voter: promote, hand over, remove. Event loop.

The leader may undo the promotion, so each round looks at the members again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Final

from kvshim.base.errors import LearnerNotReady, MemberNotLearner, MemberRefused, RequestError
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.role_steps import MemberRole, role_of

RETIRE_SECONDS_MAX: Final = 15.0
RETRY_SECONDS: Final = 0.2

CanSign = Callable[[int], Awaitable[bool | None]]
"""Does this member have the CA's key? None if it does not answer."""

IntactStores = Callable[[AbstractSet[int]], Awaitable[AbstractSet[int]]]
"""Those of these members that answer, and know of nothing wrong with their stores."""


async def remove_node(
    registry: MemberRegistry, leaving: int, can_sign: CanSign, intact: IntactStores
) -> None:
    """Remove a member, once another has a vote, the data and the CA's key.

    Raises `RequestError`.
    """
    loop = asyncio.get_running_loop()
    until = loop.time() + RETIRE_SECONDS_MAX
    while obstacle := await _take_step(registry, leaving, can_sign, intact):
        if loop.time() >= until:
            raise MemberRefused(
                f"member {leaving:x} was not removed, because {obstacle}: check `kvshim status`, "
                "and try again"
            )
        await asyncio.sleep(RETRY_SECONDS)


async def _take_step(
    registry: MemberRegistry, leaving: int, can_sign: CanSign, intact: IntactStores
) -> str:
    """Returns what the removal still waits for; empty once it is done."""
    voters, connections = _voters(registry), registry.connections()
    managed = [m for m in registry.members if m.managed and connections.has(m.id)]
    standbys = [m.id for m in managed if role_of(m) is MemberRole.STANDBY]
    reached = {member.id for member in registry.holders if connections.has(member.id)}
    if reached > {leaving} and await intact(reached) == {leaving}:
        return "no other member that answers has an intact store"
    if voters == {leaving} and standbys:
        if not await _promote_one(registry, standbys):
            return "no standby has caught up with it"
        voters = _voters(registry)
    successors = sorted(filter(connections.has, voters - {leaving}))
    hands_over = leaving in voters and connections.has(leaving) and managed and successors
    if hands_over and not await _is_key_safe(leaving, successors, can_sign):
        return "its successor has not received the CA key"
    try:
        await registry.remove_node(leaving)
    except RequestError:
        if _voters(registry) == {leaving} and (standbys or successors):
            return "the leader has demoted its successor"
        raise
    return ""


async def _is_key_safe(leaving: int, successors: Sequence[int], can_sign: CanSign) -> bool:
    for successor in successors:
        if await can_sign(successor):
            return True
    return await can_sign(leaving) is False


async def _promote_one(registry: MemberRegistry, standbys: Sequence[int]) -> bool:
    for standby in standbys:
        with suppress(LearnerNotReady, MemberNotLearner):
            await registry.promote(standby)
            return True
    return False


def _voters(registry: MemberRegistry) -> set[int]:
    return {member.id for member in registry.members if not member.learner}
