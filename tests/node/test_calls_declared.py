"""Every call that a member answers is declared in `kvshim.cluster.membership.member_calls`."""

from kvshim.cluster.membership.member_calls import Callers
from kvshim.node.components import Components
from tests.cluster.membership.support import TABLE

OF_FRONT_ENDS = {"discard-cache"}
"""Calls that only front ends answer."""


async def test_member_answers_only_the_declared_calls(parts: Components) -> None:
    answered = {name: open_ for name, (_, open_) in parts.peers.transport._server._handlers.items()}
    assert answered == {
        name: call.callers is Callers.ANYBODY
        for name, call in TABLE.items()
        if name not in OF_FRONT_ENDS
    }
