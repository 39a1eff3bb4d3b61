"""Finds out what runs this process, for advice. Reads Linux's /proc."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from kvshim.base.advice import Machine, Runner

UNIT: Final = "kvshim.service"
PROGRAM_NAMES: Final = (b"kvshim\n", b"etcd\n")
"""The contents of /proc/PID/comm for this program."""
KUBEADM_CA: Final = Path("/etc/kubernetes/pki/etcd/ca.crt")
"""kubeadm creates this for the etcd that it manages, and mounts it in the static pod."""

_CGROUP: Final = Path("/proc/self/cgroup")
_FIRST_PROCESS: Final = Path("/proc/1/comm")


def own_machine(data_dir: Path, name: str = "") -> Machine:
    """The machine of the node that is this process. A command uses `NodeSetup.machine`."""
    return Machine(str(data_dir.absolute()), own_runner(), name)


def in_container() -> bool:
    """A container counts only if kvshim is its main process."""
    return os.getpid() == 1 or _read(_FIRST_PROCESS) in PROGRAM_NAMES


def container_or_shell() -> Runner:
    """Where this process runs."""
    if not in_container():
        return Runner.SHELL
    return Runner.KUBEADM if os.path.exists(KUBEADM_CA) else Runner.CONTAINER


def own_runner() -> Runner:
    """What starts and stops this process."""
    groups = _read(_CGROUP)
    # In any slice, but not under a user's own systemd.
    is_service = f"/{UNIT}\n".encode() in groups and b"/user.slice/" not in groups
    return Runner.SERVICE if is_service else container_or_shell()


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""
