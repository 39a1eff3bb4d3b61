"""Runs the installed kvshim, of any release, on a clock that a signal slows down.

Under valgrind a request takes fifty times as long, and longer on a busy machine. At the real pace
the node's timers would count as part of it, and the node would take the paths for a slow disk.

The first argument is a number that chooses a layout of memory. The others are kvshim's.
"""

import os
import signal
import sys
import time

SIGNAL = signal.SIGWINCH
"""It slows the clock, and moves it forward once, so that all pending upkeep runs."""

STEPPED = "the clock has stepped"
"""The line with which it confirms the signal."""

SLOW_RATE = 0.001
STEP_SECONDS = 30.0
PADDING_PER_LAYOUT = 197

_real_now = time.monotonic
_line = (0.0, 1.0)
"""Offset and rate, in one object because other threads read them."""


def _now() -> float:
    offset, rate = _line
    return offset + rate * _real_now()


def _step(*_: object) -> None:
    global _line  # noqa: PLW0603
    _line = (_now() + STEP_SECONDS - SLOW_RATE * _real_now(), SLOW_RATE)
    os.write(1, f"{STEPPED}\n".encode())


def _padding(count: int) -> list[object]:
    """Classes and names. Later ones get other numbers and addresses, which index Python's cache."""
    names = [f"name{number}" + "x" * (number % 32) for number in range(count)]
    return [(name, hasattr(type(name, (), {}), name)) for name in names]


if __name__ == "__main__":
    padding = _padding(PADDING_PER_LAYOUT * int(sys.argv.pop(1)))
    time.monotonic = time.perf_counter = _now
    signal.signal(SIGNAL, _step)
    from kvshim.cli.main import main

    sys.exit(main())
