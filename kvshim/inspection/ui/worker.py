"""Runs the questions of all connections, one at a time, on the thread that owns the inspector.

That is the main thread, so a signal interrupts a long question and removes its temporary files.
"""

import queue
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple, NoReturn

from kvshim.base.json_values import JsonObject

_CHECK_SECONDS: Final = 0.1


class Abandoned(Exception):
    """The browser no longer waits for the answer."""


class _Work(NamedTuple):
    """What the worker is busy with."""

    title: str = ""
    fraction: float | None = None


@dataclass(frozen=True, slots=True)
class _Job:
    compute: Callable[[], JsonObject]
    is_wanted: Callable[[], bool]
    result: Future[JsonObject] = field(default_factory=Future)


class Worker:
    """Each connection waits for one job, so the server's limit on connections bounds the queue."""

    def __init__(self) -> None:
        self._work = _Work()
        self._jobs: queue.SimpleQueue[_Job] = queue.SimpleQueue()
        self._job: _Job | None = None
        self._check_at = 0.0

    def submit(
        self, compute: Callable[[], JsonObject], is_wanted: Callable[[], bool]
    ) -> Future[JsonObject]:
        """Any thread. The future fails with what `compute` raises, or with `Abandoned`."""
        job = _Job(compute, is_wanted)
        self._jobs.put(job)
        return job.result

    def run(self) -> NoReturn:
        while True:
            try:
                # A signal that another thread has received is handled only when this one wakes.
                self._job = job = self._jobs.get(timeout=1)
            except queue.Empty:
                continue
            self._check_at = 0.0
            try:
                self.require_wanted()
                job.result.set_result(job.compute())
            except Exception as error:
                job.result.set_exception(error)

    def report(self) -> JsonObject:
        """The title and the progress of long work; any thread."""
        return self._work._asdict()

    def require_wanted(self) -> None:
        """Raise `Abandoned` if nobody waits for the running job. Cheap enough for each key."""
        if self._job is not None and (now := time.monotonic()) >= self._check_at:
            self._check_at = now + _CHECK_SECONDS
            if not self._job.is_wanted():
                raise Abandoned

    @contextmanager
    def progress(self, title: str) -> Iterator[Callable[[float, float], None]]:
        """The inspector's `Progress`, which the page reads from `report`."""

        def advance(done: float, total: float) -> None:
            self._work = _Work(title, min(done / total, 1) if total > 0 else None)

        outer, self._work = self._work, _Work(title)
        try:
            yield advance
        finally:
            self._work = outer
