"""Stops this machine's kvshim and K3s for a restore, and starts K3s after it (ADR 0075)."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.text import shell
from kvshim.config import SetupFor
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.facts.unit_state import unit_state
from kvshim.machine.services import service, systemd
from kvshim.machine.services.systemd import ServiceError
from raft.paths import exists

UNFINISHED: Final = Path("/etc/kvshim/restore.unfinished")
"""Exists from the stop until `setup` or a join has started K3s again, as far as it does that."""

K3S_SECONDS_MAX: Final = 180.0
"""Its unit has no limit, and a small machine needs a minute."""

_POLL_SECONDS: Final = 0.5


def names(kind: SetupFor) -> str:
    return "K3s and kvshim" if kind is SetupFor.K3S else "kvshim"


def stop_command(kind: SetupFor) -> str:
    """What `stop` does, for another machine."""
    return shell("systemctl", "disable", "--now", *_units(kind))


def start_command(kind: SetupFor) -> str:
    """What undoes `stop_command`."""
    return shell("systemctl", "enable", "--now", *reversed(_units(kind)))


def stop(dialog: Dialog, kind: SetupFor, undo: ExitStack) -> None:
    """Also disable the units, or a reboot would start them on the old data.

    `undo` gets the calls that put them back. Raises `ServiceError`.
    """
    dialog.say(f"Stopping {names(kind)}.")
    if not exists(UNFINISHED):
        mark_unfinished()
        undo.callback(UNFINISHED.unlink)
    for unit in _units(kind):
        if systemctl("cat", unit).returncode:
            continue
        if not unit_state(unit).is_stopped:
            undo.callback(systemctl, "start", "--no-block", unit)
        if _file_state(unit) == "enabled":
            undo.callback(systemctl, "enable", unit)
        if (done := systemctl("disable", "--now", unit)).returncode:
            raise ServiceError(f"cannot stop {unit}: {' '.join(done.stderr.split())}")


def mark_unfinished() -> None:
    """Raises `ServiceError`."""
    with os_errors_as(ServiceError, f"cannot write {UNFINISHED}"):
        service.make_parent(UNFINISHED)
        systemd.write(UNFINISHED, "")


def start_k3s(dialog: Dialog) -> Iterator[str]:
    """Enable and start it, and wait until it is ready. Yields the problem, if there is one."""
    if (done := systemctl("enable", "--now", "--no-block", "k3s")).returncode:
        yield f"cannot start K3s: {' '.join(done.stderr.split())}"
        return
    dialog.say("Starting K3s.")
    deadline = time.monotonic() + K3S_SECONDS_MAX
    while (k3s := unit_state("k3s")).has_job and not k3s.restarts and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    if not k3s.is_active:
        yield "K3s has not become ready: see `journalctl -u k3s`"


def _units(kind: SetupFor) -> list[str]:
    return ["k3s", "kvshim"] if kind is SetupFor.K3S else ["kvshim"]


def _file_state(unit: str) -> str:
    return systemctl("show", "--property", "UnitFileState", "--value", unit).stdout.strip()
