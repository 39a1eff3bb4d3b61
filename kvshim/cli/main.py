"""Entry of the `kvshim` command. `kvshim [etcd flags]` starts a node, as `etcd` does.

A first argument that is not a flag names a command of `kvshim.cli.commands`. That table and the
command's module are imported only then, so that starting a node loads nothing unnecessary.
"""

import errno
import gc
import os
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn, cast

from kvshim.base.advice import ERROR_PREFIX, printed
from kvshim.base.errors import STOPPED_CODE, KvshimError
from kvshim.base.lazy import collector_paused
from kvshim.cli.output import say
from kvshim.cli.signal_exit import exit_now, exit_on_hangup, exit_on_signals
from kvshim.cli.waiting import can_draw, never_silent

_DISK_FULL: Final = (
    "no space is left on the disk, so the command did not finish: free up space, and run it again"
)

_INSPECTING_NICE: Final = 10

_SIMILARITY_MIN: Final = 0.75
"""Minimum similarity (difflib's ratio) of a misspelled command. Less takes restart for restore."""

_SYNONYMS: Final = {
    "doctor": "status", "health": "status", "inspect": "report", "install": "install-service",
    "remove": "remove-node",
}  # fmt: skip
"""What other programs call our commands."""

_INSTEAD_OF_COMMAND: Final = {
    "logs": "for the service's log, run journalctl -u kvshim",
    "start": "kvshim without a command runs a node, and systemctl start kvshim the service",
    "uninstall": "to turn off the service and keep its data, run systemctl disable --now kvshim",
}

_ETCDCTL_COMMANDS: Final = frozenset({
    "alarm", "auth", "check", "compaction", "defrag", "del", "downgrade", "elect", "endpoint",
    "get", "lease", "lock", "make-mirror", "member", "move-leader", "put", "role", "snapshot",
    "txn", "user", "watch",
})  # fmt: skip

_INSTEAD_OF_ETCDCTL: Final = {
    "get": ". To decode a stored object, run kvshim show; to list keys, kvshim du --by key",
    "watch": ". To see past changes, run kvshim history",
}

_UNSUPPORTED_COMMANDS: Mapping[str, str] = {
    "gateway": "kvshim has no TCP gateway: point clients directly at the nodes",
    "grpc-proxy": "kvshim has no gRPC proxy: point clients directly at the nodes",
}


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code. Expected errors are one sentence on stderr."""
    arguments = sys.argv[1:] if argv is None else list(argv)
    if argv is None:  # called as a program, not by a test
        _open_closed_streams()
        _ensure_utf8()
        if arguments[:1] != ["with-server"]:  # its command inherits umask and signal handlers
            os.umask(0o077)  # files hold secrets of the cluster
            # A node that is stopped during its start has acknowledged nothing yet, so it exits
            # with 0. Other commands must not report success, because scripts rely on it.
            exit_on_signals(0 if _starts_node(arguments) else STOPPED_CODE)
    code = _run_command(arguments, is_program=argv is None)
    if argv is None and "obstore" in sys.modules:
        # obstore's threads outlive the interpreter, and would abort the process with SIGABRT.
        exit_now(code)
    if argv is None and _starts_node(arguments) and _has_busy_threads():
        exit_now(code)  # the interpreter would wait for them, such as a password hash
    if argv is None:
        gc.freeze()  # otherwise the interpreter's exit spends 0.1 s looking for garbage
    return code


def _has_busy_threads() -> bool:
    return sum(not thread.daemon for thread in threading.enumerate()) > 1


def _starts_node(arguments: Sequence[str]) -> bool:
    """True if these are a node's flags. `join` runs the program again with such flags."""
    return not arguments or arguments[0][:1] in ("", "-")


def _run_command(arguments: Sequence[str], *, is_program: bool) -> int:
    """Run a command, and print expected errors as one sentence."""
    try:
        code = _dispatch(arguments, is_program=is_program)
        sys.stdout.flush()
        return code
    except KvshimError as error:
        from kvshim.advice.findings import with_procedure

        shown = with_procedure(error)
        say(f"{ERROR_PREFIX}{shown.finding}", *printed(shown.steps), file=sys.stderr)
        return cast(int, getattr(error, "exit_code", 1))
    except BrokenPipeError:  # the reader closed the pipe, as in `kvshim --help | head`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except Exception as error:
        if not is_program:
            raise
        if (
            isinstance(error, OSError)
            and error.errno == errno.ENOSPC
            and not _starts_node(arguments)
        ):
            # Otherwise the interpreter's exit would try to write the rest, and fail again.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            say(f"{ERROR_PREFIX}{_DISK_FULL}", file=sys.stderr)
        else:
            say(f"{ERROR_PREFIX}{_describe_bug(error)}", file=sys.stderr)
        return 1


def _describe_bug(error: Exception) -> str:
    """One sentence for an unexpected error, with the source location for a bug report."""
    where = error.__traceback__
    while where is not None and where.tb_next is not None:
        where = where.tb_next
    at = f" at {Path(where.tb_frame.f_code.co_filename).name}:{where.tb_lineno}" if where else ""
    return f"unexpected error, please report it: {type(error).__name__}: {error}{at}"


def _open_closed_streams() -> None:
    """Open the null device for closed standard streams, as Go does for etcd.

    Otherwise a data file could get their descriptor, and printed text would be written to it.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            fd = os.open(os.devnull, os.O_RDWR)  # the lowest free descriptor
            setattr(sys, name, os.fdopen(fd, mode))
            os.set_inheritable(fd, True)  # noqa: FBT003


def _ensure_utf8() -> None:
    """Use UTF-8 for names, paths and output whatever the locale is, as etcd does.

    The encoding cannot be changed in a running interpreter, so this one is replaced by a new one.
    """
    if sys.getfilesystemencoding() != "utf-8" and os.environ.get("PYTHONUTF8") != "1":
        os.environ["PYTHONUTF8"] = "1"
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])


def _dispatch(arguments: Sequence[str], *, is_program: bool) -> int:
    first = arguments[0] if arguments else ""
    if first[:1] in ("", "-"):
        return _load("start")(arguments)
    if first in _UNSUPPORTED_COMMANDS:
        say(f"{ERROR_PREFIX}{first}: {_UNSUPPORTED_COMMANDS[first]}", file=sys.stderr)
        return 1
    if first in ("after-stop", "before-k3s", "keep-token"):
        return _load("hooks")(arguments)
    from kvshim.cli import commands

    command = commands.find(arguments)
    if command is None:
        if first[0].isalnum():
            _refuse_unknown(first, commands.subcommands())
        return _load("start")(arguments)  # which explains a typographic dash, or a stray path
    if commands.asks_for_help(arguments):
        return _load("help")(command.name.split())
    if is_program and command in commands.GROUPS[commands.INSPECT]:
        os.nice(_INSPECTING_NICE)
        exit_on_hangup(STOPPED_CODE)  # a temporary copy of a store must not be left behind
    # A monitor reads the first line of a check, often with stderr.
    is_monitored = first == "status" and "--check" in arguments and not can_draw()
    with nullcontext() if is_monitored else never_silent():
        return _load(commands.COMMANDS[first].module)(arguments[1:])


def _refuse_unknown(name: str, known: Iterable[str]) -> NoReturn:
    """Raise `UsageError`, which names the nearest command, or what to run instead."""
    import difflib

    from kvshim.config.errors import UsageError

    if name in _ETCDCTL_COMMANDS:
        raise UsageError(
            f'"{name}" is an etcdctl command, and etcdctl works with kvshim: run etcdctl {name}'
            + _INSTEAD_OF_ETCDCTL.get(name, "")
        )
    meant = _SYNONYMS.get(name, name.lower())
    for guess in difflib.get_close_matches(meant, known, n=1, cutoff=_SIMILARITY_MIN):
        raise UsageError(f'unknown command "{name}": did you mean kvshim {guess}?')
    hint = _INSTEAD_OF_COMMAND.get(name, "kvshim --help lists all commands")
    raise UsageError(f'unknown command "{name}"; {hint}')


def _load(name: str) -> Callable[[Sequence[str]], int]:
    """The function `run` of a module of this package."""
    module = f"kvshim.cli.{name}"
    with collector_paused(module):
        return cast("Callable[[Sequence[str]], int]", import_module(module).run)


if __name__ == "__main__":
    sys.exit(main())
