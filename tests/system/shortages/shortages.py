"""Shortages that the kernel imposes on one node, and on no other process. Test's thread."""

import os
import resource
import shutil
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest

STORE_BYTES = 12 << 20
"""A copy of such a store does not fit during a shortage of space, while small writes do."""


class Shortage(ABC):
    """The node keeps its files in `home`, and its command begins with `wrapper`."""

    wrapper: Sequence[str] = ()

    def __init__(self, home: Path) -> None:
        self.home = home

    @contextmanager
    def prepared(self) -> Iterator[None]:
        """The node runs inside this block."""
        yield

    @abstractmethod
    def imposed(self, pid: int) -> AbstractContextManager[None]:
        """The shortage lasts for this block."""


def _setpriv(*options: str) -> Sequence[str]:
    """Root is exempt from file modes and from the limit on threads, so it gives something up."""
    return ("setpriv", *options) if os.geteuid() == 0 else ()


class Threads(Shortage):
    """No thread or process can start, as at a unit's `TasksMax` or a pod's limit on pids."""

    wrapper = _setpriv("--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override")

    @contextmanager
    def imposed(self, pid: int) -> Iterator[None]:
        prlimit = [*self.wrapper, "prlimit", f"--pid={pid}"]
        before = resource.getrlimit(resource.RLIMIT_NPROC)[0]
        subprocess.run([*prlimit, "--nproc=1:"], check=True)
        yield
        subprocess.run([*prlimit, f"--nproc={before}:"], check=True)


class Descriptors(Shortage):
    """No file or connection can be opened."""

    @contextmanager
    def imposed(self, pid: int) -> Iterator[None]:
        before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, before[1]))
        yield
        resource.prlimit(pid, resource.RLIMIT_NOFILE, before)


class Space(Shortage):
    """The node's disk, which also takes its temporary files, has no space for a copy."""

    _DISK_BYTES = 1 << 30

    @contextmanager
    def prepared(self) -> Iterator[None]:
        try:
            self._mount(f"size={self._DISK_BYTES}")
        except subprocess.CalledProcessError:
            pytest.skip("needs the right to mount a tmpfs")
        try:
            yield
        finally:
            subprocess.run(["umount", "--lazy", self.home], check=True)

    @contextmanager
    def imposed(self, pid: int) -> Iterator[None]:
        self._mount(f"remount,size={shutil.disk_usage(self.home).used + STORE_BYTES * 3 // 4}")
        yield
        self._mount(f"remount,size={self._DISK_BYTES}")

    def _mount(self, options: str) -> None:
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", self.home], check=True)


class Unreadable(Shortage):
    """None of the node's files can be opened, as during a careless `chown -R`."""

    wrapper = _setpriv("--inh-caps=-all", "--bounding-set=-dac_override,-dac_read_search")

    @contextmanager
    def imposed(self, pid: int) -> Iterator[None]:
        self._set_modes(0)
        yield
        self._set_modes(0o600)

    def _set_modes(self, mode: int) -> None:
        for folder, _, names in os.walk(self.home):
            for path in (Path(folder, name) for name in names):
                if path.is_file() and path.suffix != ".log":  # the test reads the log
                    with suppress(FileNotFoundError):
                        path.chmod(mode)
