"""Stops this machine's kvshim and K3s for a restore, and starts K3s after it."""

import time
from functools import partial
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.text import shell
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import service_data_dir
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.service_state import journal, systemctl
from kvshim.machine.facts.unit_state import unit_state
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap
from kvshim.machine.services import systemd
from kvshim.machine.services.guard import ProcedureGuard
from kvshim.machine.services.systemd import ServiceError
from raft.paths import exists

K3S_SECONDS_MAX: Final = 300.0
"""Its unit has no limit, and a small machine needs a minute."""

_FAILED_STARTS_MAX: Final = 3
"""K3s exits after an error that passes too, and systemd starts it again."""

_POLL_SECONDS: Final = 0.5
_LOG_LINES: Final = 10


def names(kind: SetupFor) -> str:
    return "K3s and kvshim" if kind is SetupFor.K3S else "kvshim"


def stop_command(kind: SetupFor) -> str:
    """What `stop` does, for another machine."""
    return shell("systemctl", "disable", "--now", *_units(kind))


def start_command(kind: SetupFor) -> str:
    """What undoes `stop_command`."""
    return shell("systemctl", "enable", "--now", *reversed(_units(kind)))


def stop(guard: ProcedureGuard, kind: SetupFor) -> None:
    """Also disable the units, or a reboot would start them on the old data.

    Raises `ServiceError`.
    """
    guard.say_stopping(names(kind))
    mark_unfinished(guard)
    guard.on_undo(partial(guard.say, f"Undid the stop of {names(kind)}.", kind=Said.ASIDE))
    for unit in _units(kind):
        if systemctl("cat", unit).returncode:
            continue
        if not unit_state(unit).is_stopped:
            guard.on_undo(partial(systemd.control, "start", "--no-block", unit))
        if _file_state(unit) == "enabled":
            guard.on_undo(partial(systemd.control, "enable", unit))
        systemd.control("disable", "--now", unit)


def mark_unfinished(guard: ProcedureGuard) -> None:
    """Let the next `setup` or join start K3s. Raises `ServiceError`."""
    if not exists(unfinished.RESTORE):
        guard.on_undo(partial(systemd.remove, unfinished.RESTORE))
        with os_errors_as(ServiceError, f"cannot write {unfinished.RESTORE}"):
            systemd.write(unfinished.RESTORE, K3sBootstrap.of_node(service_data_dir()).digest)


def start_k3s(dialog: Dialog) -> None:
    """Enable and start it, and wait until it is ready. Raises `ServiceError`."""
    _run_k3s(dialog, "Starting K3s.", "enable", "--now")


def restart_k3s(dialog: Dialog) -> None:
    _run_k3s(dialog, "Restarting K3s.", "restart")


def _run_k3s(dialog: Dialog, announcement: str, *command: str) -> None:
    began = time.time()
    systemctl("reset-failed", "k3s")  # or systemd counts the restarts from before the stop
    systemd.control(*command, "--no-block", "k3s")
    dialog.say(announcement)
    wait_for_k3s(dialog, began)


def wait_for_k3s(dialog: Dialog, began: float) -> None:
    """Until it is ready. `began` is the Unix time of its start. Raises `ServiceError`."""
    deadline = time.monotonic() + K3S_SECONDS_MAX
    while not (k3s := unit_state("k3s")).is_active or k3s.has_job:
        has_given_up = k3s.is_stopped and not k3s.has_job
        if has_given_up or k3s.restarts >= _FAILED_STARTS_MAX or k3s.read_at > deadline:
            say_cause(dialog, "K3s", "k3s", began)
            raise ServiceError("K3s has not become ready; `journalctl -u k3s` has its whole log")
        time.sleep(_POLL_SECONDS)


def say_cause(dialog: Dialog, name: str, unit: str, since: float) -> None:
    """Show a unit's last fatal error after this Unix time, or else the end of its log."""
    lines = journal(unit, since, lines_max=1000)
    fatal = [line for line in lines if "level=fatal" in line]
    if shown := fatal[-1:] or lines[-_LOG_LINES:]:
        dialog.say(f"The log of {name} says:", *(f"  {line}" for line in shown), kind=Said.DATA)


def _units(kind: SetupFor) -> list[str]:
    return ["k3s", "kvshim"] if kind is SetupFor.K3S else ["kvshim"]


def _file_state(unit: str) -> str:
    return systemctl("show", "--property", "UnitFileState", "--value", unit).stdout.strip()
