"""The iterations of the event loop: waits with epoll, and runs what is ready. Linux only.

As in asyncio, callbacks that were scheduled earlier run before those of sockets, and those before
timers. Unlike in asyncio, what they schedule runs without another poll, unless the iteration has
already taken long. Only `call_soon_threadsafe` may be called by other threads.
"""

import os
import select
import threading
from collections import deque
from collections.abc import Callable
from contextvars import Context
from time import monotonic
from typing import Any, Final

from raft.aio.timers import Handle, Timers

CALLBACK_FAILED: Final = "Exception in callback"
"""How the report of a failed callback begins, here as in asyncio's own loop."""

POLL_AFTER_SECONDS: Final = 0.0002
"""How long an iteration may have run and still continue with the callbacks that it scheduled."""

SLEEP_SECONDS_MAX: Final = 86_400.0
EVENTS_MAX: Final = 256
"""For the usual poll, which allocates this many. If it is full, a second one asks for all."""

_IN: Final = 0x1  # sys/epoll.h
_OUT: Final = 0x4
_EDGE_TRIGGERED: Final = 0x8000_0000

_SELECT: Final[Any] = select  # other systems lack these names, and compile this module too
_OS: Final[Any] = os


class Scheduler:
    """The ready callbacks, timers and watched descriptors of one event loop.

    The methods are those of `asyncio.AbstractEventLoop`, with one difference: a callback that is
    scheduled without a context runs in the loop's, and not in a copy of its caller's.
    """

    def __init__(
        self,
        on_error: Callable[[dict[str, Any]], None],
        on_fatal: Callable[[Exception], None] | None,
    ) -> None:
        """`on_error` is the loop's `call_exception_handler`, for the errors of callbacks.

        `on_fatal` gets the scheduler's own errors, such as `MemoryError`, on any thread, before
        they are raised. A callback may then be lost, and its task can never run or be cancelled.
        """
        self._on_error = on_error
        self._on_fatal = on_fatal
        self._ready: deque[Handle] = deque()
        self._timers = Timers()
        self._readers: dict[int, Handle] = {}
        self._writers: dict[int, Handle] = {}
        self._epoll: Any = _SELECT.epoll()
        self._poll: Callable[[float, int], list[tuple[int, int]]] = self._epoll.poll
        # Each write is an edge, so the counter is never read.
        self._wakeup: int = _OS.eventfd(0, _OS.EFD_CLOEXEC | _OS.EFD_NONBLOCK)
        self._epoll.register(self._wakeup, _IN | _EDGE_TRIGGERED)
        # Keeps a late thread from writing to a closed descriptor, whose number a file may have.
        self._wakeup_lock = threading.RLock()
        self._is_asleep = False
        self._is_closed = False

    def call_soon(
        self, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> Handle:
        """Run a callback after those that are already scheduled."""
        try:
            handle = self._handle(callback, args, context)
            self._ready.append(handle)
        except Exception as error:
            self._report_fatal(error)
            raise
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> Handle:
        """The same from any thread. Only the first call to a sleeping loop makes a system call."""
        try:
            handle = self._handle(callback, args, context)
            self._ready.append(handle)
            if self._is_asleep:
                self._wake()
        except Exception as error:
            self._report_fatal(error)
            raise
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> Handle:
        """Run a callback at a time of the monotonic clock."""
        handle = self._handle(callback, args, context)
        self._timers.add(handle, when)
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> Handle:
        """Run a callback after `delay` seconds."""
        handle = self._handle(callback, args, context)
        self._timers.add(handle, monotonic() + delay)
        return handle

    def add_reader(
        self,
        file: object,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> Handle:
        """Run a callback whenever a descriptor, or a file or socket, is readable."""
        return self._watch(self._readers, _descriptor(file), self._handle(callback, args, context))

    def add_writer(
        self,
        file: object,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> Handle:
        """Run a callback whenever it is writable."""
        return self._watch(self._writers, _descriptor(file), self._handle(callback, args, context))

    def remove_reader(self, file: object) -> bool:
        """Undo `add_reader`; whether there was a reader."""
        return self._unwatch(self._readers, _descriptor(file))

    def remove_writer(self, file: object) -> bool:
        """Undo `add_writer`; whether there was a writer."""
        return self._unwatch(self._writers, _descriptor(file))

    def run_once(self) -> None:
        """Sleep until there is something to do, and do it."""
        try:
            self._poll_and_run()
        except Exception as error:
            self._report_fatal(error)
            raise

    def _poll_and_run(self) -> None:
        ready, timers = self._ready, self._timers
        # Set before the queue is looked at: a thread that appends later then wakes the loop.
        self._is_asleep = True
        seconds = 0.0
        if not ready:
            seconds = min(max(timers.next_due_at() - monotonic(), 0.0), SLEEP_SECONDS_MAX)
        events = self._poll(seconds, EVENTS_MAX)
        self._is_asleep = False
        if len(events) == EVENTS_MAX:
            # No timeout may overtake the socket that it waits for. These are reported again.
            events = self._poll(0.0, len(self._readers) + len(self._writers) + 1)
        for descriptor, mask in events:  # an error or a hang-up is reported to both directions
            if mask & ~_OUT and (reader := self._readers.get(descriptor)) is not None:
                ready.append(reader)
            if mask & ~_IN and (writer := self._writers.get(descriptor)) is not None:
                ready.append(writer)
        now = monotonic()
        while timers.next_due_at() <= now:
            ready.append(timers.pop())
        while True:
            for _ in range(len(ready)):
                self._run(ready.popleft())
            if not ready or monotonic() - now > POLL_AFTER_SECONDS:
                return

    def close(self) -> None:
        """Drop all callbacks; later ones are refused with `RuntimeError`. Harmless if repeated."""
        with self._wakeup_lock:
            if self._is_closed:
                return
            self._is_closed = True
            os.close(self._wakeup)
        self._epoll.close()
        self._ready.clear()
        self._timers.clear()
        self._readers.clear()
        self._writers.clear()

    def _wake(self) -> None:
        self._is_asleep = False
        with self._wakeup_lock:
            if not self._is_closed:
                _OS.eventfd_write(self._wakeup, 1)

    def _report_fatal(self, error: Exception) -> None:
        if self._on_fatal is not None and not self._is_closed:
            self._on_fatal(error)

    def _handle(
        self, callback: Callable[..., object], args: tuple[object, ...], context: Context | None
    ) -> Handle:
        if self._is_closed:
            raise RuntimeError("Event loop is closed")
        return Handle(callback, args, context)

    def _run(self, handle: Handle) -> None:
        callback, context = handle.callback, handle.context
        if callback is None:
            return
        try:
            if context is not None:
                context.run(callback, *handle.args)
            elif handle.args:
                callback(*handle.args)
            else:
                callback()
        except SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            name = getattr(callback, "__qualname__", type(callback).__name__)
            self._on_error({"message": f"{CALLBACK_FAILED} {name}", "exception": error})

    def _watch(self, handles: dict[int, Handle], descriptor: int, handle: Handle) -> Handle:
        direction = _IN if handles is self._readers else _OUT
        if mask := self._mask(descriptor):
            try:
                self._epoll.modify(descriptor, mask | direction)
            except FileNotFoundError:  # closed while it was watched, and the number is a new file's
                self.remove_reader(descriptor)
                self.remove_writer(descriptor)
                mask = 0
        if not mask:
            self._epoll.register(descriptor, direction)
        if (older := handles.get(descriptor)) is not None:
            older.cancel()
        handles[descriptor] = handle
        return handle

    def _unwatch(self, handles: dict[int, Handle], descriptor: int) -> bool:
        handle = handles.pop(descriptor, None)
        if handle is None:
            return False
        handle.cancel()
        try:
            if mask := self._mask(descriptor):
                self._epoll.modify(descriptor, mask)
            else:
                self._epoll.unregister(descriptor)
        except OSError:
            pass  # closing the descriptor has removed it
        return True

    def _mask(self, descriptor: int) -> int:
        reads, writes = descriptor in self._readers, descriptor in self._writers
        return (_IN if reads else 0) | (_OUT if writes else 0)


def _descriptor(file: Any) -> int:  # noqa: ANN401
    return file if isinstance(file, int) else int(file.fileno())
