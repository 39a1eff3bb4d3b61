"""Runs the programs of a distribution, and the commands of a step."""

import subprocess
from collections.abc import Sequence
from typing import Final

from kvshim.base.text import shell
from kvshim.machine.kubernetes.steps import MigrationError
from kvshim.machine.root_shell import PUBLIC_UMASK, root_environment

_CALL_SECONDS_MAX: Final = 60.0
_STEP_SECONDS_MAX: Final = 600.0
"""systemd waits for a service to stop, and a slow disk takes long to sync."""


def run_program(
    *command: str, seconds: float = _CALL_SECONDS_MAX
) -> subprocess.CompletedProcess[str]:
    """Raises `MigrationError` if it cannot run, or does not finish."""
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            env=root_environment(),
            umask=PUBLIC_UMASK,
            timeout=seconds,
            check=False,
        )
    except OSError as error:
        raise MigrationError(f"cannot run {command[0]}: {error.strerror}") from None
    except subprocess.TimeoutExpired:
        raise MigrationError(f"`{shell(*command)}` did not finish") from None


def run_step(commands: Sequence[str]) -> None:
    """Run shell commands up to the first failure. Raises `MigrationError`."""
    for command in commands:
        done = run_program("bash", "-eo", "pipefail", "-c", command, seconds=_STEP_SECONDS_MAX)
        if done.returncode:
            reason = done.stderr.strip().rpartition("\n")[2]
            raise MigrationError(f"`{' '.join(command.split())}` failed: {reason}")
