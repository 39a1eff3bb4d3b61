"""Guards the time in which a procedure has stopped Kubernetes or its store.

A procedure checks and asks first, and then enters `guarded`. Inside:

- Nothing depends on the terminal. Hang-ups are ignored, output goes through a file, and the
  `ProcedureGuard` is a `Dialog` that cannot ask.
- Before each change, the procedure passes its inverse to `on_undo`. Any exception, Ctrl-C among
  them, runs these, the latest first. `commit` forgets them.
- From `begin` to `finish`, a note on disk lets `kvshim status` warn after a kill or a power cut.
- A lock refuses a second procedure.

A procedure that is passed a `ProcedureGuard` continues inside it. Needs root.

docs/design/machine.md has the reasons.
"""

import fcntl
import os
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from types import FrameType
from typing import Final, NoReturn

from kvshim.base.advice import ERROR_PREFIX, Step, printed
from kvshim.base.cancellation import CommandStopped
from kvshim.base.errors import STOPPED_CODE, KvshimError, os_errors_as
from kvshim.base.progress import Progress
from kvshim.base.text import printable
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.services import systemd
from kvshim.machine.services.detached_output import detached_output
from raft.paths import exists

_OF_TERMINAL: Final = (signal.SIGHUP, signal.SIGTSTP, signal.SIGTTOU)
_STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT)

_LOCK_TRIES: Final = 10
"""`kvshim status` holds the lock for a moment, to test it."""


class ProcedureGuard:
    """The `Dialog` inside `guarded`, and the way back."""

    can_ask = False

    def __init__(self, dialog: Dialog) -> None:
        self._dialog = dialog
        self.is_interrupted = False
        """On the way back: was it Ctrl-C, and not an error?"""
        self._note: Unfinished | None = None
        self._undo: list[Callable[[], object]] = []
        self.can_ask_afterwards = dialog.can_ask
        self.afterwards: list[Callable[[Dialog], None]] = []
        """Steps that ask. They run once the guard has ended without an error."""

    def say(self, *lines: str, kind: Said = Said.REPORT) -> None:
        with suppress(OSError):  # /run is full
            self._dialog.say(*lines, kind=kind)

    def ask(self, prompt: str, *, is_secret: bool = False) -> str:
        raise KvshimError(f"cannot ask while services are stopped: {prompt}")

    def confirm(
        self, action: str = "continue", outcome: str = "", *, repeats: Collection[str] = ()
    ) -> None:
        self.ask(action)

    def bars(self) -> AbstractContextManager[Progress]:
        return self._dialog.bars()

    def say_stopping(self, what: str) -> None:
        hint = f" If this terminal is lost, the output continues in {unfinished.OUTPUT}."
        self.say(f"Stopping {what}.{hint * self._dialog.can_ask}")

    def begin(self, note: Unfinished) -> None:
        """Before the first change. Raises `KvshimError`."""
        self.on_undo(partial(_save, unfinished.noted() if exists(unfinished.NOTE) else None))
        self._note = note
        _save(note)

    def on_undo(self, inverse: Callable[[], object]) -> None:
        """`inverse` must also work if its change was not made, or only in part."""
        self._undo.append(inverse)

    def commit(self, note: Unfinished | None = None) -> None:
        """Nothing so far is undone any more. `note` says how to finish from here."""
        self._undo.clear()
        if note is not None:
            _save(note)

    def finish(self) -> None:
        self.commit()
        _save(None)

    def go_back(self, cause: BaseException) -> None:
        """If an inverse fails, the others still run, and the note stays."""
        self.is_interrupted = isinstance(cause, CommandStopped) or not isinstance(cause, Exception)
        has_failed = False
        while self._undo:
            try:
                self._undo.pop()()
            except Exception as error:
                has_failed = True
                self.say(f"Problem: cannot go back: {error}", kind=Said.ASIDE)
        with suppress(KvshimError, OSError):  # the cause matters more
            if has_failed and self._note is not None:
                _save(self._note)
            say_unfinished(self)


@contextmanager
def guarded(dialog: Dialog) -> Iterator[ProcedureGuard]:
    """Raises `KvshimError` beside another procedure."""
    if isinstance(dialog, ProcedureGuard):
        yield dialog
        return
    guard = ProcedureGuard(dialog)
    # The lock is released before the wait for the terminal.
    with ExitStack() as ending, ExitStack() as output, ExitStack() as stack:
        with os_errors_as(KvshimError, f"cannot write to {unfinished.LOCK.parent}"):
            stack.enter_context(_locked())
            stack.enter_context(_handling(_OF_TERMINAL, signal.SIG_IGN))
            output.enter_context(detached_output(unfinished.OUTPUT))
        stack.enter_context(_handling(_STOPPING, _stop_once))
        try:
            yield guard
        except BaseException as error:
            with uninterrupted():
                guard.go_back(error)
            if isinstance(error, Exception):
                ending.callback(_append_to_output, f"{ERROR_PREFIX}{error}")
            raise
    for step in guard.afterwards:
        step(dialog)


def refuse_running_procedure(dialog: Dialog) -> None:
    """Raise the `KvshimError` of `guarded`, before any question is asked."""
    if not isinstance(dialog, ProcedureGuard) and unfinished.is_running():
        raise _is_running()


def say_unfinished(dialog: Dialog) -> None:
    """Say how to finish the procedure that has failed, unless it has gone back."""
    if (note := unfinished.noted()) is not None:
        dialog.say(f"Warning: {note.finding}.", *printed([note.step]), kind=Said.ASIDE)


def uninterrupted() -> AbstractContextManager[None]:
    """Ignore Ctrl-C during a commit or on the way back. Child processes inherit that."""
    return _handling(_STOPPING, signal.SIG_IGN)


def _stop_once(_number: int, _frame: FrameType | None) -> NoReturn:
    for number in _STOPPING:
        signal.signal(number, signal.SIG_IGN)
    raise SystemExit(STOPPED_CODE)


@contextmanager
def _handling(
    numbers: Iterable[int], handler: signal.Handlers | Callable[[int, FrameType | None], NoReturn]
) -> Iterator[None]:
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in numbers:
                stack.callback(signal.signal, number, signal.signal(number, handler))
        yield


@contextmanager
def _locked() -> Iterator[None]:
    with open(os.open(unfinished.LOCK, os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
        for _ in range(_LOCK_TRIES):
            with suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            time.sleep(0.1)
        else:
            raise _is_running()
        yield


def _is_running() -> KvshimError:
    error = KvshimError("another kvshim command is still changing this machine")
    return error.with_advice([unfinished.wait_step(), Step("repeat this command")])


def _save(note: Unfinished | None) -> None:
    with os_errors_as(KvshimError, f"cannot write {unfinished.NOTE}"):
        if note is None:
            systemd.remove(unfinished.NOTE)
        else:
            systemd.write(unfinished.NOTE, f"{note.what}\n{note.command}\n", mode=0o600)


def _append_to_output(error: str) -> None:
    """The command prints its error later, and only to the terminal."""
    with suppress(OSError), open(os.open(unfinished.OUTPUT, os.O_WRONLY), "a") as file:
        file.write(printable(error) + "\n")
