"""What the components of a running node have in common: their background work.

`kvshim.node.components` creates the components, and stops whatever runs outside `run`. Event loop.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol, runtime_checkable

type Job = Coroutine[Any, Any, None]


@runtime_checkable
class Component(Protocol):
    """A part of a running node that has background work."""

    async def run(self) -> None:
        """Work until cancelled. The node stops when this returns or raises."""


async def first_of(*jobs: Job) -> None:
    """Run jobs until one of them ends; cancel the others, and raise its error if it has one."""
    tasks = [asyncio.create_task(job) for job in jobs]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(*tasks)
    for task in done:
        task.result()


async def cancel_and_wait(*tasks: asyncio.Future[Any]) -> None:
    """Cancel tasks, and return when all have ended, with whatever result."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
