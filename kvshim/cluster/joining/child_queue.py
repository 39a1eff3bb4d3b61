"""Runs operations on certificates for callers, in one child process at a time. Event loop."""

import asyncio
from collections.abc import Callable

from kvshim.pki.child import in_child
from raft.aio.futures import shielded


class ChildQueue:
    """A caller that is cancelled leaves the queue, but its child keeps the turn until it ends."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()

    async def run[*Arguments, Result](
        self, operation: Callable[[*Arguments], Result], *arguments: *Arguments
    ) -> Result:
        """See `in_child`."""
        await self._turn.acquire()
        loop = asyncio.get_running_loop()
        child = loop.run_in_executor(None, lambda: in_child(operation, *arguments))
        child.add_done_callback(lambda _: self._turn.release())
        return await shielded(child)
