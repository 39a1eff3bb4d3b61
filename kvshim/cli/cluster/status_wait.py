"""`kvshim status --wait`: polls the local node until its restart is over."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kvshim.admin.status import NodeStatus
from kvshim.base.errors import KvshimError
from kvshim.base.launch import UNIT
from kvshim.base.version import KVSHIM_VERSION
from kvshim.cli.waiting import named_task
from kvshim.cluster.operator.restarts import why_unsettled
from kvshim.config.service_variables import is_service_data_dir
from kvshim.machine.facts import service_state
from kvshim.machine.facts.unit_state import UnitState, unit_state

POLL_SECONDS: Final = 1.0


def wait(ask: Callable[[], NodeStatus], data_dir: Path, seconds: float) -> tuple[NodeStatus, str]:
    """The last status, and what is still awaited after `seconds`; empty if nothing is.

    Raises the `KvshimError` of `ask` if the node does not answer at the end.
    """
    is_service = is_service_data_dir(data_dir) and service_state.has_systemd()
    began = time.monotonic()
    while True:
        # The unit comes first: an answer from before the end of its job may be the old process's.
        unit = unit_state(UNIT) if is_service else None
        try:
            status = ask()
        except KvshimError as error:
            if time.monotonic() - began >= seconds:
                raise
            reason = error.finding
        else:
            reason = _why_restart_pends(unit, status) or why_unsettled(status)
            if not reason or time.monotonic() - began >= seconds:
                return status, reason
        with named_task(f"Waiting, since {reason}"):
            time.sleep(POLL_SECONDS)


def _why_restart_pends(unit: UnitState | None, status: NodeStatus) -> str:
    if unit is None:
        return ""
    if unit.has_job:  # a start lasts until the node has a quorum
        return why_unsettled(status) or "systemd is still restarting the service"
    if unit.is_active and status.kvshim_version != KVSHIM_VERSION:
        return (
            f"kvshim {KVSHIM_VERSION} is installed, but the service still runs another version: run"
            " `systemctl restart kvshim`"
        )
    return ""
