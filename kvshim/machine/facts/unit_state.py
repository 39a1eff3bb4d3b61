"""The state of a systemd service at one moment."""

import time
from dataclasses import dataclass
from typing import Final

from kvshim.machine.facts.service_state import systemctl

_TIMES: Final = ("ActiveEnterTimestampMonotonic", "ActiveExitTimestampMonotonic")
_PROPERTIES: Final = ("ActiveState", "SubState", "Job", "NRestarts", *_TIMES)


@dataclass(frozen=True, slots=True)
class UnitState:
    """Times are those of `time.monotonic`, or 0 if systemd knows none."""

    read_at: float
    is_active: bool
    is_stopped: bool
    awaits_restart: bool
    has_job: bool
    restarts: int
    """The automatic ones since it was last started by a command."""
    active_from: float
    active_until: float
    """When it last stopped being active. A start that fails changes neither time."""


def unit_state(unit: str) -> UnitState:
    """All flags are false if systemd does not answer."""
    shown = systemctl("show", "--property", ",".join(_PROPERTIES), unit).stdout
    values = dict(line.partition("=")[::2] for line in shown.splitlines())
    active_from, active_until = (int(values.get(name, 0)) / 1e6 for name in _TIMES)
    return UnitState(
        read_at=time.monotonic(),
        is_active=values.get("ActiveState") == "active",
        is_stopped=values.get("ActiveState") in ("inactive", "failed"),
        awaits_restart=values.get("SubState") == "auto-restart",
        has_job=values.get("Job", "") not in ("", "0"),
        restarts=int(values.get("NRestarts", 0)),
        active_from=active_from,
        active_until=active_until,
    )
