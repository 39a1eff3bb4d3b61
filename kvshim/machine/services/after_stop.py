"""Restarts a K3s whose member stays down. `hook_drop_ins` has its timer.

docs/design/machine.md has the reasons.
"""

import socket
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.launch import UNIT
from kvshim.config.model import SetupFor
from kvshim.config.service_variables import service_data_dir, service_setting
from kvshim.config.url import parse_url
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.facts.unit_state import UnitState, unit_state
from kvshim.machine.kubernetes import distributions
from kvshim.machine.services.hook_drop_ins import DOWN_SECONDS
from kvshim.store.backend.member_file import MEMBER_NAME, read_member
from raft.paths import is_file

STEADY_SECONDS: Final = 30
"""A member that has served this long is no longer in a crash loop."""
_POLL_SECONDS: Final = 2
"""Less than the unit's RestartSec."""

_K3S: Final = "k3s.service"
_JOURNAL: Final = "/run/systemd/journal/socket"


def watch_member() -> None:
    """Restart K3s after each outage, until the member is steady or stays stopped."""
    for seconds in outages(_member_states(), time.monotonic() - DOWN_SECONDS):
        restart_k3s(seconds)


def _member_states() -> Iterator[UnitState]:
    while True:
        yield unit_state(UNIT)
        time.sleep(_POLL_SECONDS)


def outages(states: Iterable[UnitState], began: float) -> Iterator[float]:
    """The length of each outage, once it is long enough. The member first stopped at `began`.

    It ends when the member is steady, or has been stopped that long. The next stop arms a timer.
    """
    reported_at = 0.0
    for state in states:
        if state.is_active and state.read_at - state.active_from >= STEADY_SECONDS:
            return
        is_loop = state.restarts >= 2 and state.active_until - state.active_from < STEADY_SECONDS
        if reported_at or not is_loop:  # otherwise its short runs belong to the outage
            began = max(began, state.active_until)
        seconds = state.read_at - began
        if seconds < DOWN_SECONDS or not (state.is_stopped or state.awaits_restart):
            continue
        if began > reported_at:
            reported_at = state.read_at
            yield seconds
        if state.is_stopped:
            return


def restart_k3s(seconds: float) -> None:
    """If it runs, and depends on this member of several. The journal says why, or what failed."""
    k3s = unit_state(_K3S)
    try:
        if not k3s.is_active or k3s.has_job or not _k3s_uses_only_member() or _is_sole_member():
            return
    except (KvshimError, OSError, ValueError) as error:
        _log(f"kvshim is down, but cannot tell whether K3s should be restarted: {error}")
        return
    _log(
        f"Restarting K3s, because kvshim on this machine has been down for {seconds:.0f} seconds."
        " Until it is back, K3s cannot start, and agents use the other servers."
        " Run `sudo kvshim status`."
    )
    # K3s's start may wait for the node's. If its unit wants kvshim's, that must not start it.
    done = systemctl("try-restart", "--no-block", "--job-mode=ignore-requirements", _K3S)
    if done.returncode:
        _log(f"Cannot restart K3s: {done.stderr}")


def _k3s_uses_only_member() -> bool:
    """Another port may be a proxy for all members. A typo in another setting must not matter."""
    etcd = distributions.read(SetupFor.K3S).etcd
    if etcd is None or "," in etcd.urls or not etcd.is_on_this_machine:
        return False
    own = (service_setting("listen-client-urls") or "http://localhost:2379").split(",")
    return parse_url(etcd.urls).port in {parse_url(url).port for url in own}


def _is_sole_member() -> bool:
    """Raises `KvshimError` without proof. The node's user could replace the file by a pipe."""
    data_dir = service_data_dir()
    note = read_member(data_dir) if is_file(data_dir / MEMBER_NAME) else None
    if note is None or note.peers is None:
        raise KvshimError(f"{data_dir} has no record of the cluster's members")
    return not note.peers


def _log(text: str) -> None:
    """With this field, `journalctl -u k3s` shows the message too."""
    fields = f"MESSAGE={' '.join(text.split())}\nPRIORITY=4\nOBJECT_SYSTEMD_UNIT={_K3S}\n"
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.sendto(fields.encode(errors="replace"), _JOURNAL)
