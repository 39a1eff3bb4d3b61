"""Reports where the event loop of a serving node blocks.

Python imports a module of this name at start if its folder is on `PYTHONPATH`
(`test_event_loop.py`). A thread samples the event loop every few milliseconds. If the loop's
thread sleeps during a long turn, it waits for something: a lock, a disk, a name server. Its stack
is written to the file that `LOOP_WATCH` names.
"""

import os
import signal
import sys
import threading
import time
import traceback

LOOK_SECONDS = 0.005
SLEEPS_SECONDS = 0.05

SERVING_INTERVAL = 0.001
"""A serving node has this switch interval. Before it serves, its event loop may open files."""


def watch(report: str) -> None:
    from asyncio import events

    turn: list[float] = []
    run = events.Handle._run

    def timed(handle: events.Handle) -> None:
        turn[:] = [time.monotonic()]
        try:
            run(handle)
        finally:
            turn.clear()

    events.Handle._run = timed  # type: ignore[method-assign]
    threading.Thread(target=look, args=(turn, report), name="loop-watch", daemon=True).start()


def look(turn: list[float], report: str) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))
    asleep: float | None = None
    while True:
        time.sleep(LOOK_SECONDS)
        now, began = time.monotonic(), next(iter(turn), None)
        if began is None or sys.getswitchinterval() > SERVING_INTERVAL or not sleeps():
            asleep = None
        elif asleep is None or asleep < began:
            asleep = now
        elif now - asleep > SLEEPS_SECONDS:
            tell(now - asleep, report)
            asleep = None


def sleeps() -> bool:
    """Does the main thread, which runs the loop, sleep? One that waits for a core is runnable."""
    with open(f"/proc/self/task/{os.getpid()}/stat") as stat:
        return stat.read().rpartition(")")[2].split()[0] in "SD"


def tell(seconds: float, report: str) -> None:
    frame = sys._current_frames()[threading.main_thread().ident or 0]
    stack = "".join(traceback.format_stack(frame)[-8:])
    with open(report, "a") as file:
        file.write(f"the event loop slept {seconds:.3f} s:\n{stack}\n")


if "LOOP_WATCH" in os.environ:
    watch(os.environ["LOOP_WATCH"])
