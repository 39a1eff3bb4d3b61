"""Runs a node and records its long event loop iterations: `timed_node.py FILE FLAG...`.

Each iteration that takes over a millisecond of the thread's CPU time appends a line to FILE, with
the monotonic clock, the milliseconds, and the tasks that ran. Imports only kvshim, so that any
installation's Python can run it.
"""

import asyncio
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from kvshim.cli.main import main
from raft.aio.loop import EventLoop


def time_loops(path: str) -> None:
    """Patch the node's event loop."""
    loop_class: Any = EventLoop
    init = loop_class.__init__

    def timed_init(loop: Any, *arguments: object) -> None:  # noqa: ANN401
        init(loop, *arguments)
        run_once, call_soon = loop._run_once, loop.call_soon
        ran: list[Any] = []

        def noted(callback: Callable[..., object], *args: object) -> None:
            ran.append(callback)
            callback(*args)

        def timed_iteration() -> None:
            began = time.thread_time()
            run_once()
            if (took_ms := (time.thread_time() - began) * 1000) > 1:
                tasks = (getattr(callback, "__self__", None) for callback in ran)
                names = {_waits_in(task) for task in tasks if isinstance(task, asyncio.Task)}
                with open(path, "a") as file:
                    file.write(f"{time.monotonic()} {took_ms:.1f} {','.join(sorted(names))}\n")
            ran.clear()

        loop._run_once, loop.call_soon = timed_iteration, partial(call_soon, noted)

    loop_class.__init__ = timed_init


def _waits_in(task: asyncio.Task[Any]) -> str:
    names, step = [], task.get_coro()
    while hasattr(step, "cr_await"):
        names.append(step.__name__)
        step = step.cr_await
    return ">".join(names)


if __name__ == "__main__":
    time_loops(sys.argv.pop(1))
    sys.exit(main())
