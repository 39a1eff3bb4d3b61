"""Tasks that wait for something which happens on the event loop, and one call that wakes them all.

`Notifier` is for an event, such as a change of leader; `IndexWaiters` is for a number that only
grows, such as the applied index. Event loop.
"""

import asyncio
from heapq import heappop, heappush


class Notifier:
    """Wakes every task that waits when `notify` is called (etcd's `pkg/notify`).

    A task that begins to wait later waits for the next call.
    """

    def __init__(self) -> None:
        self._event = asyncio.Event()

    async def wait(self) -> None:
        """Return at the next `notify`."""
        await self._event.wait()

    def notify(self) -> None:
        """Wake all tasks that wait."""
        self._event.set()
        self._event.clear()


class IndexWaiters:
    """Wakes tasks once an index or a revision has been reached (etcd's `pkg/wait`, `WaitTime`)."""

    def __init__(self) -> None:
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._sequence = 0  # heapq would compare the futures of equal indices without it

    def wait(self, index: int) -> asyncio.Future[None]:
        """Return a future that is done when `reached` is called with `index` or more."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._sequence += 1
        heappush(self._waiting, (index, self._sequence, future))
        return future

    def reached(self, index: int) -> None:
        """Wake the tasks that wait for an index up to this one."""
        while self._waiting and self._waiting[0][0] <= index:
            future = heappop(self._waiting)[2]
            if not future.done():
                future.set_result(None)

    def fail(self, error: Exception) -> None:
        """Raise `error` in all tasks that wait."""
        waiting, self._waiting = self._waiting, []
        for _, _, future in waiting:
            if not future.done():
                future.set_exception(error)
