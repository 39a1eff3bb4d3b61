"""Finds the data directories of the nodes that run on this machine. Reads Linux's /proc.

A node's open lock file names its directory, whether that came from a flag, a config file or the
node's name. Processes that this user may not inspect are not found.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.launch import PROGRAM_NAMES
from kvshim.cluster.operator.abstract_socket import ADDRESS_NAME
from kvshim.cluster.operator.admin_socket import SOCKET_NAME
from kvshim.store.backend.own_files import LOCK_NAME
from raft.paths import exists

PROCESSES: Final = Path("/proc")


def main_process_data_dir() -> Path | None:
    """The directory of the node that is a container's main process; None on a host.

    `kubectl exec` and `podman exec` do not inherit that process's flags.
    """
    return _locked_by(PROCESSES / "1")


def running_data_dirs() -> list[Path]:
    """The directories of all running nodes. Commands also take the lock, but have no socket."""
    found = set()
    for directory in filter(None, map(_locked_by, PROCESSES.glob("[0-9]*"))):
        if any(exists(directory / name) for name in (SOCKET_NAME, ADDRESS_NAME)):
            found.add(directory)
    return sorted(found)


def process_of(data_dir: Path) -> Path | None:
    """The folder in /proc of the process that has the lock file open, even in a container."""
    for process in PROCESSES.glob("[0-9]*"):
        for descriptor, _ in _open_locks(process):
            with suppress(OSError):  # closed meanwhile
                if descriptor.samefile(data_dir / LOCK_NAME):
                    return process
    return None


def _locked_by(process: Path) -> Path | None:
    for descriptor, file in _open_locks(process):
        with suppress(OSError):  # closed meanwhile
            # In a container with other mounts, that path may lead to another node's data.
            if descriptor.samefile(file):
                return file.parent
    return None


def _open_locks(process: Path) -> Iterator[tuple[Path, Path]]:
    """The lock files that a kvshim process has open: each descriptor, and the path it names."""
    with suppress(OSError):
        if (process / "comm").read_bytes() not in PROGRAM_NAMES:
            return
        for descriptor in (process / "fd").iterdir():
            with suppress(OSError):  # closed meanwhile
                if (file := descriptor.readlink()).name == LOCK_NAME:
                    yield descriptor, file
