"""Runs kvshim with slow fsyncs; used as a program in place of the `kvshim` command.

Every fsync of the process is delayed: Python's own, and those of SQLite, by a VFS that becomes the
default. The environment gives the delay in milliseconds: `SLOW_DISK_MS` "20 50" is the range,
`SLOW_DISK_SPIKE_MS` "300" the delay of one fsync in `SLOW_DISK_SPIKE_EVERY`. Other threads run
meanwhile, as during a real fsync. While the file `SLOW_DISK_FILE` exists, each fsync takes the
milliseconds that it holds instead.
"""

import os
import random
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw

VARIABLE, SPIKE, SPIKE_EVERY = "SLOW_DISK_MS", "SLOW_DISK_SPIKE_MS", "SLOW_DISK_SPIKE_EVERY"
FILE = "SLOW_DISK_FILE"
BASE = "unix"
NAME = [argument for argument in sys.argv if argument.startswith("--name=")]
CHANCE = random.Random(f"{os.environ.get('TEST_SEED')} {NAME}")
"""Each member's disk has its own delays."""
# -P keeps this file's folder, whose modules are no libraries, off the path.
PROGRAM = (sys.executable, "-P", str(Path(__file__).resolve()))


@dataclass(frozen=True, slots=True)
class Pace:
    """The delay of a disk. A `spike_ms` of 0 means no spikes."""

    least_ms: int
    most_ms: int
    spike_ms: int = 0
    spike_every: int = 100

    def environment(self) -> dict[str, str]:
        """The environment for a process that runs `PROGRAM`."""
        return {
            VARIABLE: f"{self.least_ms} {self.most_ms}",
            SPIKE: str(self.spike_ms),
            SPIKE_EVERY: str(self.spike_every),
        }

    @classmethod
    def asked_for(cls) -> Pace:
        """The delay that this process's environment asks for."""
        least, most = os.environ[VARIABLE].split()
        return cls(int(least), int(most), int(os.environ[SPIKE]), int(os.environ[SPIKE_EVERY]))

    def wait(self) -> None:
        """Sleep for the delay of one fsync."""
        milliseconds = CHANCE.uniform(self.least_ms, self.most_ms)
        if self.spike_ms and CHANCE.randrange(self.spike_every) == 0:
            milliseconds = self.spike_ms
        with suppress(KeyError, OSError, ValueError):
            milliseconds = int(Path(os.environ[FILE]).read_text())
        time.sleep(milliseconds / 1000)


class SlowDisk(apsw.VFS):
    """SQLite's default VFS, with slow fsyncs."""

    def __init__(self, pace: Pace) -> None:
        self._pace = pace
        super().__init__("slow", BASE, makedefault=True)

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> apsw.VFSFile:
        return SlowFile(self._pace, name, flags)


class SlowFile(apsw.VFSFile):
    """An open file of `SlowDisk`."""

    def __init__(self, pace: Pace, name: str | apsw.URIFilename | None, flags: list[int]) -> None:
        self._pace = pace
        super().__init__(BASE, name, flags)

    def xSync(self, flags: int) -> None:
        self._pace.wait()
        super().xSync(flags)


def slow_down(pace: Pace) -> SlowDisk:
    """Slow down all fsyncs of this process. The caller keeps the returned object."""

    def slow(function: Any) -> Any:
        def sync(file: Any) -> None:
            pace.wait()
            function(file)

        return sync

    os.fsync, os.fdatasync = slow(os.fsync), slow(os.fdatasync)
    return SlowDisk(pace)


if __name__ == "__main__":
    disk = slow_down(Pace.asked_for())
    from kvshim.cli.main import main

    sys.exit(main())
