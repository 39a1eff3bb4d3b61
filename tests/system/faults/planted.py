"""Runs kvshim with one step that fails.

`python -m tests.system.faults.planted KIND NUMBER REPORT FLAGS...`: a step is a use of something
that the machine may refuse (a file, a port, a thread, an SQLite statement), or a call of one of
kvshim's functions. All threads' steps are counted from the start. The step NUMBER raises the
machine's error; 0 lets all succeed. REPORT gets the failed step, and the count when the node is
ready and when it has ended.
"""

import builtins
import dis
import errno
import inspect
import io
import os
import socket
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import apsw

ROOT = Path(__file__).parents[3]
OURS = (str(ROOT / "kvshim"), str(ROOT / "raft"))
BEFORE_A_NODE = ("/cli/", "/config/", "/pb/", "kvshim/base/errors.py")
"""Code that runs before a node begins. `tests/config` covers its errors."""

GUARDS = ("Scheduler.call_soon", "Scheduler.call_soon_threadsafe", "Scheduler.run_once")
"""Their whole body is one `try`, and a profile hook raises before it, where they have no code. They
fail by the functions that they call."""

RESUMED = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR

AT_BEGINNING = 0
"""The argument of the instruction `RESUME` where a function begins."""


class Steps:
    """Counts steps, and lets the wanted one fail."""

    def __init__(self, wanted: int, report: Path) -> None:
        self._wanted = wanted
        self._report = report
        self._lock = threading.Lock()
        self._count = 0

    def step(self, name: str, failure: Callable[[], BaseException]) -> None:
        with self._lock:
            self._count += 1
            if self._count != self._wanted:
                return
        self.note(f"failed {name} {threading.current_thread().name}")
        raise failure()

    def note(self, line: str) -> None:
        descriptor = _os_open(self._report, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        os.write(descriptor, f"{line}\n".encode())
        os.close(descriptor)

    def note_count(self, name: str) -> None:
        self.note(f"{name} {self._count}")


_os_open = os.open


def _refused() -> OSError:
    return OSError(errno.EIO, os.strerror(errno.EIO))


def plant_in_resources(steps: Steps) -> None:
    """Let files, ports, threads and statements fail."""

    def wrap(owner: Any, name: str, failure: Callable[[], BaseException]) -> None:
        real = getattr(owner, name)

        def stepping(*arguments: Any, **named: Any) -> Any:
            steps.step(name, failure)
            return real(*arguments, **named)

        setattr(owner, name, stepping)

    for name in ("open", "fsync", "rename", "replace", "unlink", "mkdir", "listdir", "statvfs"):
        wrap(os, name, _refused)
    wrap(builtins, "open", _refused)
    io.open = builtins.open
    for name in ("bind", "listen"):
        wrap(socket.socket, name, lambda: OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE)))
    wrap(threading.Thread, "start", lambda: RuntimeError("can't start new thread"))

    class Cursor(apsw.Cursor):
        def execute(self, *arguments: Any, **named: Any) -> Any:
            steps.step("statement", lambda: apsw.IOError("disk I/O error"))
            return super().execute(*arguments, **named)

    class Connection(apsw.Connection):
        def __init__(self, *arguments: Any, **named: Any) -> None:
            steps.step("connect", lambda: apsw.CantOpenError("unable to open database file"))
            super().__init__(*arguments, **named)
            self.cursor_factory = Cursor

        def execute(self, *arguments: Any, **named: Any) -> Any:
            steps.step("statement", lambda: apsw.FullError("database or disk is full"))
            return super().execute(*arguments, **named)

    apsw.Connection = Connection


def plant_in_calls(steps: Steps) -> None:
    """Let any function of kvshim fail, as if it had a fault."""

    def look(frame: Any, event: str, _argument: object) -> None:
        file = frame.f_code.co_filename
        if event != "call" or not file.startswith(OURS) or not begins(frame):
            return
        if frame.f_code.co_name != "<module>" and frame.f_code.co_qualname not in GUARDS:
            name = f"{file.removeprefix(str(ROOT))}:{frame.f_code.co_name}"
            if not any(part in name for part in BEFORE_A_NODE):
                steps.step(name, lambda: ValueError("planted"))

    threading.setprofile(look)
    sys.setprofile(look)


def begins(frame: Any) -> bool:
    """Does the function begin, or does a coroutine or generator go on?

    One that goes on passes its caller's value to what it awaits. It has no faults there.
    """
    if not frame.f_code.co_flags & RESUMED:
        return True
    instruction = tuple(frame.f_code.co_code[frame.f_lasti : frame.f_lasti + 2])
    return instruction == (dis.opmap["RESUME"], AT_BEGINNING)


def main() -> int:
    kind, number, report, *flags = sys.argv[1:]
    import kvshim.node.run  # noqa: F401 - what is made while modules load is not on trial
    from kvshim.cli.main import main as kvshim_main
    from kvshim.node import start_progress

    steps = Steps(int(number), Path(report))
    tell = start_progress.notify

    def notify(state: str) -> None:
        steps.note_count(state.partition("=")[0].lower())
        tell(state)

    start_progress.notify = notify
    {"resources": plant_in_resources, "calls": plant_in_calls}[kind](steps)
    sys.argv = ["kvshim", *flags]
    try:
        return kvshim_main()
    finally:
        sys.setprofile(None)
        steps.note_count("ended")


if __name__ == "__main__":
    sys.exit(main())
