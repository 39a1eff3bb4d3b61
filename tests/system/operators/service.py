"""One machine's kvshim as a service: its command line, process, disk and messages.

A `Service` owns the process. Its command line is that of a unit file, which stays the same until an
operator edits it. Called from the test's thread.
"""

import shutil
from dataclasses import dataclass, field

from tests.support.launcher import as_words
from tests.support.program import KVSHIM
from tests.system.cluster.member import Member

PEER_FLAGS = ("listen-peer-urls", "initial-advertise-peer-urls")
PARTS = {"raft.db": "raft.db*", "kv": "kv-*.db*"}
"""The parts of a data directory that can be lost."""


@dataclass(slots=True)
class Service(Member):
    """A `Member` with the flags of its unit file, which change only when an operator edits it."""

    unit: list[str] = field(default_factory=list)
    log_start: int = 0

    @property
    def peer_url(self) -> str:
        return f"https://{self.host}:{self.announced_port}"

    @property
    def own_flags(self) -> list[str]:
        """Flags for the node's identity and client addresses."""
        return as_words(self.usual_flags())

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

    def launch(self) -> None:
        """Start the service with the flags of its unit file."""
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        self.start("", "")

    def output(self) -> str:
        """The output since the last start."""
        if not self.log.exists():
            return ""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    # -- the disk

    def lose(self, part: str) -> None:
        assert not self.running
        for path in self.data_dir.glob(PARTS[part]):
            path.unlink()

    def empty(self) -> None:
        assert not self.running
        shutil.rmtree(self.data_dir, ignore_errors=True)
