"""Facts about how this process was launched. Reads Linux's /proc.

`kvshim.advice.detection` concludes from them what runs the node.
"""

import os
import re
from functools import cache
from pathlib import Path
from typing import Final

UNIT: Final = "kvshim.service"
PROGRAM_NAMES: Final = (b"kvshim\n", b"etcd\n")
"""The contents of /proc/PID/comm for this program."""
COVERED_VARIABLE: Final = "COVERED_DESCRIPTORS_OF_KVSHIM"
"""A node sets this for the program that replaces it; see `kvshim.node.old_copy`."""
POD_VARIABLE: Final = "KVSHIM_POD"
"""The Helm chart sets this to a `POD_ADDRESS`."""
STOP_PREFIX: Final = "KVSHIM_STOP_"
"""With a pod's ordinal, the variable that keeps its node from starting."""

_LABEL: Final = r"[a-z0-9][a-z0-9.-]*"
POD_ORDINAL: Final = r"[0-9]{1,9}"
POD_ADDRESS: Final = re.compile(rf"({_LABEL})/({_LABEL}-({POD_ORDINAL}))")
"""NAMESPACE/NAME. The groups are the namespace, the name and the ordinal."""

_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_CGROUP: Final = Path("/proc/self/cgroup")
_FIRST_PROCESS: Final = Path("/proc/1/comm")


def in_container() -> bool:
    """Is kvshim a container's main process, or started beside that?"""
    return os.getpid() == 1 or _read(_FIRST_PROCESS) in PROGRAM_NAMES


def in_service() -> bool:
    """Does this process run in kvshim's systemd unit?

    The unit counts in any slice, but not under a user's own systemd.
    """
    groups = _read(_CGROUP)
    return f"/{UNIT}\n".encode() in groups and b"/user.slice/" not in groups


@cache
def boot_id() -> str:
    """An id that is equal for all processes and containers on one machine, until it reboots."""
    return _read(_BOOT_ID).decode().strip() or os.uname().nodename


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""
