"""One machine's kvshim as a service: its command line, process, disk and messages.

A `Service` owns the process. Its command line is that of a unit file, which stays the same until an
operator edits it. Called from the test's thread.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.logs import LogEvent
from tests.support.process import inherited_environment
from tests.support.program import KVSHIM
from tests.system.cluster.member import Member
from tests.system.operators.model import Founding

COMMAND_SECONDS_MAX = 60.0
ERROR_PREFIX = "kvshim: "
EXISTING = "--initial-cluster-state=existing"
WAITING = LogEvent.WAITING_FOR_MEMBERS
"""The message of a member on an empty disk that cannot ask all others whether it is new."""

PEER_FLAGS = ("listen-peer-urls", "initial-advertise-peer-urls")
EVERYTHING = "everything"
PARTS = {
    EVERYTHING: ("*",),
    "raft.db": ("raft.db*",),
    "kv": ("kv-*.db*",),
    "raft.db-wal": ("raft.db-wal",),
    "kv-wal": ("kv-*.db-wal",),
}
"""The parts of a data directory that can be lost."""


@dataclass(slots=True)
class Service(Member):
    """A `Member` with the flags of its unit file, which change only when an operator edits it."""

    founding: Founding = Founding.FLAGS
    unit: list[str] = field(default_factory=list)
    log_start: int = 0

    @property
    def peer_url(self) -> str:
        scheme = "https" if self.founding is Founding.JOIN else "http"
        return f"{scheme}://{self.host}:{self.announced_port}"

    @property
    def own_flags(self) -> list[str]:
        """Flags for the node's identity and client addresses."""
        return [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.client_url}",
            f"--listen-metrics-urls=http://{self.host}:{self.metrics_port}",
        ]

    @property
    def peer_flags(self) -> list[str]:
        """Flags for the addresses at which other members reach the node."""
        return [f"--{name}={self.peer_url}" for name in PEER_FLAGS]

    def set_flags(self, *flags: str) -> None:
        """Edit the unit file: each flag replaces its old value."""
        names = tuple(flag.partition("=")[0] + "=" for flag in flags)
        self.unit = [flag for flag in self.unit if not flag.startswith(names)] + list(flags)

    def command(self, initial_cluster: str, state: str) -> list[str]:
        """The command for `start`. Its arguments, which are for new members, are ignored."""
        return [*(self.program or [str(KVSHIM)]), *self.unit]

    def kvshim(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run an operator's command on this machine."""
        return subprocess.run(
            [*(self.program or [str(KVSHIM)]), *arguments, "--data-dir", str(self.data_dir)],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
            env={**inherited_environment(), **self.environment},
        )

    def launch(self) -> None:
        """Start the service with the flags of its unit file."""
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        self.start("", "")

    def output(self) -> str:
        """The output since the last start."""
        if not self.log.exists():
            return ""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def error_message(self) -> str:
        """The message with which the last start ended; "" without one."""
        lines = [line for line in self.output().splitlines() if line.startswith(ERROR_PREFIX)]
        return lines[-1].removeprefix(ERROR_PREFIX) if lines else ""

    # -- the disk

    @property
    def lost_files(self) -> Path:
        """The folder for lost files, in case the operator finds them."""
        return self.directory / "aside"

    def lose(self, part: str) -> int:
        """Move a part of the data away. Returns the number of files."""
        assert not self.running
        shutil.rmtree(self.lost_files, ignore_errors=True)
        self.lost_files.mkdir()
        found = [path for pattern in PARTS[part] for path in self.data_dir.glob(pattern)]
        for path in found:
            path.rename(self.lost_files / path.name)
        return len(found)

    def put_back(self, part: str) -> None:
        """Undo `lose`. A disk that is mounted again hides the files below it."""
        assert not self.running
        if part == EVERYTHING:
            self.empty()
            self.data_dir.mkdir()
        for path in self.lost_files.iterdir():
            path.replace(self.data_dir / path.name)

    def empty(self) -> None:
        assert not self.running
        shutil.rmtree(self.data_dir, ignore_errors=True)


def initial_cluster(services: Sequence[Service]) -> str:
    """The value of the flag for these members at their present addresses, without duplicates."""
    named = dict.fromkeys(f"{each.name}={each.peer_url}" for each in services)
    return f"--initial-cluster={','.join(named)}"
