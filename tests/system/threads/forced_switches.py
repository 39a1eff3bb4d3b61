"""Makes threads switch between any two lines of the code that they share."""

import linecache
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from types import FrameType

SHARED_CODE = (
    "raft/engine.py",
    "raft/mailbox.py",
    "raft/member.py",
    "apply/machine.py",
    "backend/checkpointer.py",
    "backend/gate.py",
    "backend/writer.py",
)
LINE_CHANCE = 0.005
LOCK_CHANCE = 0.2
"""A race is most likely between a check without a lock and the lock."""

PAUSE_SECONDS_MAX = 0.002


@contextmanager
def forced_switches(seed: int) -> Iterator[None]:
    """Pause this thread, and those started in the block, before random lines.

    The seed gives the pauses, but the system still schedules the threads: a failure may take
    several runs to repeat.
    """
    random = Random(seed)

    def on_call(frame: FrameType, *_: object) -> object:
        return on_line if frame.f_code.co_filename.endswith(SHARED_CODE) else None

    def on_line(frame: FrameType, *_: object) -> object:
        locks = "_lock" in linecache.getline(frame.f_code.co_filename, frame.f_lineno or 0)
        if random.random() < (LOCK_CHANCE if locks else LINE_CHANCE):
            time.sleep(random.uniform(0, PAUSE_SECONDS_MAX))
        return on_line

    own, others = sys.gettrace(), threading.gettrace()
    threading.settrace(on_call)
    sys.settrace(on_call)
    try:
        yield
    finally:
        sys.settrace(own)
        threading.settrace(others)
