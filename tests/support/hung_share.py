"""A real FUSE mount that can hang, like a network share whose server is gone.

The test's own process must not touch `path` during a hang: the same files are in `server`.
"""

import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Self

import pytest

from tests.support.waiting import wait_until

needs_share = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("bindfs") or not os.path.exists("/dev/fuse"),
    reason="needs root, /dev/fuse and bindfs",
)

_UNCACHED = "-oattr_timeout=0,entry_timeout=0,negative_timeout=0"
_CLOSE_ASKS_SERVER = ("--multithreaded", "--enable-lock-forwarding")
BINDFS = ("bindfs", "-f", _UNCACHED, *_CLOSE_ASKS_SERVER)


class Share:
    """Mounts `folder/server` at `folder/share` for a `with` block, whose end ends all hangs."""

    def __init__(self, folder: Path) -> None:
        self.path, self.server = folder / "share", folder / "server"
        self._daemons: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self.path.mkdir(parents=True)
        self.server.mkdir(exist_ok=True)
        self.mount()
        return self

    def __exit__(self, *_: object) -> None:
        for daemon in self._daemons:
            daemon.kill()
            daemon.wait()
        self.unmount()

    def mount(self) -> None:
        """The daemon dies with the calling thread, so that a killed test leaves nothing hung."""
        bindfs = [*BINDFS, str(self.server), str(self.path)]
        self._daemons.append(subprocess.Popen(["setpriv", "--pdeathsig=KILL", *bindfs]))
        wait_until(self._is_mounted, 30)

    def unmount(self) -> None:
        """Leave a bare mount point. Calls that hang keep hanging."""
        if self._is_mounted():
            subprocess.run(["umount", "--lazy", "--no-canonicalize", self.path], check=True)

    def mount_afresh(self) -> None:
        self.unmount()
        self.mount()

    def hang(self) -> None:
        """From now on no call returns, not even the `close` of an open file."""
        self._daemons[-1].send_signal(signal.SIGSTOP)
        os.waitpid(self._daemons[-1].pid, os.WUNTRACED)

    def disconnect(self) -> None:
        """From now on every call fails, until it is mounted afresh."""
        self._daemons[-1].kill()

    def resume(self) -> None:
        """Answer all calls, also those to earlier mounts."""
        for daemon in self._daemons:
            daemon.send_signal(signal.SIGCONT)

    def _is_mounted(self) -> bool:
        return f" {self.path} " in Path("/proc/self/mountinfo").read_text()
