"""Calls in flight, so that a stopping server lets short ones finish and ends the others.

Streams do not end by themselves: a server that waited for watches would always use up its grace
period. So unary calls get the grace period; then every remaining call is cancelled and answered
with etcd's "server stopped". Event loop only; knows no RPC library.
"""

import asyncio
import contextlib
from types import TracebackType
from typing import Any, Protocol


class Stoppable(Protocol):
    """A call without a task."""

    def stop(self) -> None:
        """End it, since the server stops."""


class InFlight:
    """All calls of one server: the tasks of calls that have one, and the calls without a task."""

    def __init__(self) -> None:
        self._unary: set[asyncio.Task[Any]] = set()
        self._streams: set[asyncio.Task[Any]] = set()
        self._stopped: set[asyncio.Task[Any]] = set()
        self._taskless: dict[Stoppable, None] = {}
        self._drained: asyncio.Future[None] | None = None
        """Set while the server drains; resolved when no unary call is left."""

    def unary(self) -> Tracked:
        """Context in which the current task serves a unary call."""
        return Tracked(self, self._unary)

    def stream(self) -> Tracked:
        """Context in which the current task serves a stream."""
        return Tracked(self, self._streams)

    def begin(self, call: Stoppable) -> None:
        """Register a unary call without a task, until `end`; its `stop` ends it earlier."""
        self._taskless[call] = None

    def end(self, call: Stoppable) -> None:
        """Remove a call that has ended."""
        self._taskless.pop(call, None)
        if self._drained is not None:
            self._resolve_if_drained()

    async def drain(self, grace_seconds: float) -> None:
        """Wait for unary calls, at most `grace_seconds`, then end all remaining calls."""
        self._drained = asyncio.get_running_loop().create_future()
        self._resolve_if_drained()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._drained, grace_seconds)
        self._drained = None
        for call in list(self._taskless):
            call.stop()
        for task in self._unary | self._streams:
            self._stopped.add(task)
            task.cancel()

    def was_stopped(self, task: asyncio.Task[Any]) -> bool:
        """Whether the server, not the client, cancelled this call."""
        return task in self._stopped

    def _enter(self, tasks: set[asyncio.Task[Any]], task: asyncio.Task[Any]) -> None:
        tasks.add(task)

    def _leave(self, tasks: set[asyncio.Task[Any]], task: asyncio.Task[Any]) -> None:
        tasks.discard(task)
        self._stopped.discard(task)
        if self._drained is not None:
            self._resolve_if_drained()

    def _resolve_if_drained(self) -> None:
        done = self._drained
        if done is not None and not done.done() and not self._unary and not self._taskless:
            done.set_result(None)


class Tracked:
    """Keeps one call registered from entering to leaving the context."""

    __slots__ = ("_inflight", "_task", "_tasks")

    def __init__(self, inflight: InFlight, tasks: set[asyncio.Task[Any]]) -> None:
        task = asyncio.current_task()
        assert task is not None, "calls run in tasks"
        self._inflight = inflight
        self._tasks = tasks
        self._task = task

    def __enter__(self) -> asyncio.Task[Any]:
        self._inflight._enter(self._tasks, self._task)
        return self._task

    def __exit__(
        self,
        _type: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        self._inflight._leave(self._tasks, self._task)
