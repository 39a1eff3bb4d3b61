"""`kvshim with-server [flags] -- COMMAND...`: runs a command with a temporary etcd.

The command runs in the foreground: it has this process's terminal, files, umask and signals. The
exit code is the command's. The server ends with the command.
"""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NoReturn

from kvshim.base.advice import ERROR_PREFIX
from kvshim.base.errors import KvshimError
from kvshim.cli.commands import Syntax
from kvshim.cli.output import say
from kvshim.cli.signal_exit import keep_system_exit
from kvshim.cli.waiting import showing
from kvshim.testing import ServerError, server

SYNTAX: Final = Syntax(
    "[flags] -- COMMAND...",
    "Run COMMAND with a temporary etcd, and exit with the command's exit code. The server listens"
    " on a free port of 127.0.0.1, which the command finds in ETCDCTL_ENDPOINTS.\n\n"
    "The store starts empty and is deleted afterwards. --data-dir keeps the data, and"
    " --log-outputs=FILE keeps the log.",
    takes_node_flags=True,
)

_FORWARDED_SIGNALS: Final = (
    signal.SIGTERM,
    signal.SIGINT,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
_KEYBOARD_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT)
_PR_SET_PDEATHSIG: Final = 1


class CommandNotRun(KvshimError):
    """The command cannot be run. Exit codes are those of shells."""

    def __init__(self, reason: str, exit_code: int) -> None:
        super().__init__(reason)
        self.exit_code = exit_code


def run(arguments: Sequence[str]) -> int:
    flags, command = _split(arguments)
    if not command:
        raise CommandNotRun("missing command: run kvshim with-server [flags] -- COMMAND...", 2)
    if shutil.which(command[0]) is None:
        raise CommandNotRun(f"command not found: {command[0]}", 127)
    foreground = _Foreground()
    code = 1
    try:
        with showing(), server(*flags) as etcd:
            code = foreground.run(command, etcd.environment)
            etcd.stop()  # a failing server has logged its reason by then
            etcd.check()
    except ServerError as error:  # it may quote several lines of the server's log
        say(*f"{ERROR_PREFIX}{error}".splitlines(), file=sys.stderr)
    return code


def _split(arguments: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Split flags from the command. Without flags, the `--` between them is optional."""
    if arguments and not arguments[0].startswith("-"):
        return (), arguments
    if "--" not in arguments:
        return arguments, ()
    end = arguments.index("--")
    return arguments[:end], arguments[end + 1 :]


class _Foreground:
    """Runs one command, and forwards this process's signals to it. Main thread."""

    def __init__(self) -> None:
        # The command ignores the signals that the caller ignores, as under nohup.
        self._signals = [n for n in _FORWARDED_SIGNALS if signal.getsignal(n) is not signal.SIG_IGN]
        for number in self._signals:
            signal.signal(number, _exit_before_start)
        self._awaited = {*self._signals, signal.SIGCHLD}
        keep_system_exit()

    def run(self, command: Sequence[str], environment: Mapping[str, str]) -> int:
        """Run the command. Returns its exit code; for a signal, 128 plus the signal's number."""
        # Signals are blocked and read by `sigwait`: Python would not run a handler for a signal
        # that arrives just as a system call begins, until the call ends.
        signal.signal(signal.SIGCHLD, lambda _number, _frame: None)  # the default ignores it
        signal.pthread_sigmask(signal.SIG_BLOCK, self._awaited)
        try:
            process = subprocess.Popen(
                command,
                env=environment,
                close_fds=False,
                preexec_fn=self._in_child(),  # noqa: PLW1509 - there is no other thread
            )
        except OSError as error:
            raise CommandNotRun(f"cannot run {command[0]}: {error.strerror}", 126) from None
        while (code := process.poll()) is None:
            number = signal.sigwait(self._awaited)
            if number is signal.SIGCHLD or (number in _KEYBOARD_SIGNALS and _is_in_foreground()):
                continue  # the terminal sends these signals to the command itself
            process.send_signal(number)
        return code if code >= 0 else 128 - code

    def _in_child(self) -> Callable[[], None]:
        """The function that the child process runs before exec."""
        parent = os.getpid()
        prctl = ctypes.CDLL(None).prctl if sys.platform == "linux" else None

        def prepare() -> None:
            if prctl is not None:  # the kernel ends the command if this process is killed
                prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
                if os.getppid() != parent:
                    os._exit(1)
            for number in self._signals:
                signal.signal(number, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, self._awaited)

        return prepare


def _exit_before_start(number: int, _frame: object) -> NoReturn:
    """Exit on a signal that arrives before the command runs."""
    sys.exit(128 + number)


def _is_in_foreground() -> bool:
    """True if the terminal sends Ctrl-C and Ctrl-\\ to this process and the command."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    finally:
        os.close(terminal)
