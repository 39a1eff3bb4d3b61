"""Commands and environments for other Python processes that run kvshim. Any thread."""

import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

_OWN_PYTHON: Final = os.path.realpath(sys.executable)
"""The file that `sys.executable` led to when this process started."""

_NAME_BYTES_MAX: Final = 15
"""Linux truncates the name of a process."""


def python_replaced() -> str:
    """A message if this process's Python has been removed or replaced by another; else empty.

    That explains a child or an import that fails. It is no failure by itself.
    """
    if os.path.realpath(sys.executable) == _OWN_PYTHON and os.path.exists(_OWN_PYTHON):
        return ""
    return (
        f"Python ({sys.executable}) was replaced or removed while this node was running: reinstall"
        " kvshim for the new Python, then restart the node"
    )


def own_program() -> list[str]:
    """The command that started this process, without the arguments for kvshim."""
    script = os.fsencode(Path(sys.argv[0]).name)
    with suppress(OSError):
        if Path("/proc/self/comm").read_bytes() == script[:_NAME_BYTES_MAX] + b"\n":
            return [sys.argv[0]]  # so that `top` and `pgrep` still show its name
    return [sys.executable, *sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv) + 1]]


def python_command(module: str) -> list[str]:
    """The command that runs a module of kvshim's. It imports nothing from the working directory."""
    return [sys.executable, "-sP" if sys.flags.no_user_site else "-P", "-m", module]


def with_own_pythonpath(environment: Mapping[str, str]) -> dict[str, str]:
    """The same environment, with the running kvshim's folder on PYTHONPATH.

    A package may have installed it outside Python's default search path. Its command ignores
    Python's variables (`python -I`), and then so does the child.
    """
    if sys.flags.ignore_environment:
        environment = {name: text for name, text in environment.items() if not _is_ignored(name)}
    own = str(Path(__file__).parents[2])
    paths = [own, *filter(None, [environment.get("PYTHONPATH")])]
    return {**environment, "PYTHONPATH": os.pathsep.join(paths)}


def _is_ignored(variable: str) -> bool:
    return variable.startswith("PYTHON") and variable != "PYTHONUTF8"  # `cli.main` sets that one
