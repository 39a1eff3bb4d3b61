"""Simulated time: a queue of events and the random numbers of one seed."""

import heapq
from collections import deque
from collections.abc import Callable
from random import Random


class World:
    """The event queue. Times are in microseconds; no real clock is used."""

    def __init__(self, seed: int, *, traced: bool) -> None:
        self.random = Random(seed)
        self.now_us = 0
        self.steps = 0
        self.traced = traced
        self.trace: deque[str] = deque(maxlen=400)
        self.digest = 0
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._sequence = 0

    def after(self, delay_us: float, action: Callable[[], None]) -> None:
        """Schedule an event; events of the same time run in the order of their scheduling."""
        self._sequence += 1
        heapq.heappush(self._queue, (self.now_us + int(delay_us), self._sequence, action))

    def run_until(self, time_us: int) -> None:
        """Run all events up to a time."""
        while self._queue and self._queue[0][0] <= time_us:
            self.now_us, _, action = heapq.heappop(self._queue)
            self.steps += 1
            action()
        self.now_us = time_us

    def between(self, low: float, high: float) -> float:
        """Return a random number."""
        return low + (high - low) * self.random.random()

    def chance(self, probability: float) -> bool:
        """Return True with a probability."""
        return self.random.random() < probability

    def note(self, *numbers: int) -> None:
        """Add numbers to the digest by which two runs are compared."""
        self.digest = hash((self.digest, self.now_us, *numbers))

    def say(self, *words: object) -> None:
        """Add a line to the trace."""
        self.trace.append(f"{self.now_us / 1e6:9.6f} " + " ".join(map(str, words)))
