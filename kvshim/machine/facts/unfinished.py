"""Whether a procedure is running on this machine, or was interrupted.

The note only tells the operator what to run. No procedure takes its next step from it.
"""

import fcntl
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.base.advice import Step
from kvshim.base.text import shell
from raft.paths import exists
from raft.text_files import read_text

NOTE: Final = Path("/etc/kvshim/unfinished")
RESTORE: Final = Path("/etc/kvshim/restore.unfinished")
"""Exists from a restore's stop until `setup` or a join has started K3s, as far as it does that.

It holds the digest of K3s's `/bootstrap/` before the restore, if that is known.
"""

LOCK: Final = Path("/run/kvshim-procedure.lock")
OUTPUT: Final = Path("/run/kvshim.out")
"""That of the latest procedure. It may hold join tokens."""


class Unfinished(NamedTuple):
    """The note's two lines."""

    what: str
    command: str = ""
    """It finishes the procedure. Empty for a join, whose command holds a token."""

    @property
    def finding(self) -> str:
        return f"{self.what} is not finished, so Kubernetes on this machine may be down"

    @property
    def step(self) -> Step:
        if self.command:
            return Step("finish it", self.command)
        return Step("repeat the join; if its token is refused, get a new command from a voter")


AFTER_SWAP: Final = Unfinished("the restore", "kvshim setup")


def noted() -> Unfinished | None:
    """Raises `OSError`."""
    if exists(NOTE):
        what, _, command = read_text(NOTE).strip().partition("\n")
        return Unfinished(what, command)
    return AFTER_SWAP if exists(RESTORE) else None


def is_running() -> bool:
    """Raises `OSError`."""
    if not exists(LOCK):
        return False
    with LOCK.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def wait_step() -> Step:
    return Step("wait for it, and read its output", shell("tail", "-n", "50", OUTPUT))


def forget_command() -> str:
    return shell("rm", "-f", NOTE, RESTORE)


def warning() -> tuple[str, list[Step]] | None:
    """The finding for `kvshim status`, and its advice. Raises `OSError`."""
    if (note := noted()) is None:
        return None
    if is_running():
        return f"{note.what} is still running", [wait_step()]
    given_up = "if you have given it up, and Kubernetes runs"
    return note.finding, [note.step, Step("end this warning", forget_command(), condition=given_up)]
