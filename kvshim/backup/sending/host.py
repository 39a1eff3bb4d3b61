"""What the backup sender needs from the member that it runs in. Event loop."""

import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Protocol

from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.sending.sender_assignment import Assignment, AssignmentRequest
from kvshim.base.errors import KvshimError
from kvshim.logs import Logger
from kvshim.store.apply.backup_retention import ClusterRetention
from raft.interface import Index, LogStatus


class NotCaughtUp(KvshimError):
    """The cluster has no leader, or this member is behind. Transient, or reported elsewhere."""


class Clock(Protocol):
    """The machine's two clocks."""

    def wall_ms(self) -> int:
        """Unix time in milliseconds. May be wrong, and may jump."""
        ...

    def now(self) -> float:
        """Monotonic seconds, equal in all processes of the machine."""
        ...


class SystemClock:
    """The real `Clock`."""

    def wall_ms(self) -> int:
        return int(time.time() * 1000)

    def now(self) -> float:
        return time.monotonic()


class BackupHost(Protocol):
    """The member that the sender runs in."""

    cluster_id: int
    member_id: int
    log_path: Path
    logger: Logger

    def log_status(self) -> LogStatus: ...

    def log_bytes_written(self) -> float:
        """A counter of the bytes that were appended to the log."""
        ...

    async def read_index(self) -> Index:
        """The leader's commit index. Raises `ProposalDropped` and `LogError`."""
        ...

    def cluster_version(self) -> int: ...

    def founding(self) -> int: ...

    def predecessors(self) -> Sequence[Predecessor]: ...

    def restored_from(self) -> int: ...

    def retention(self) -> ClusterRetention: ...

    async def caught_up(self) -> None:
        """Wait until the store has applied everything committed so far. Raises `NotCaughtUp`."""
        ...

    async def extend_log(self) -> None:
        """Try to commit an entry that changes nothing."""
        ...

    def can_send(self) -> bool:
        """False while the store is missing, or may be wrong."""
        ...

    async def ask_leader(self, request: AssignmentRequest) -> Assignment:
        """`SenderAssignment.ask` on the leader. Raises the errors of the call."""
        ...

    def left_histories(self) -> Collection[str]:
        """The labels of histories that this member must not continue, whatever its log holds."""
        ...

    async def compared(self, left: Sequence[str]) -> None:
        """Record that the log was compared with the backups, and does not continue those `left`."""
        ...

    async def rolled_back(self, lost_revision: int) -> None:
        """Keep the cluster from reusing lost revisions. Raises `KvshimError`."""
        ...

    async def record_full_backup(self, revision: int, destination: str) -> None:
        """Record a full backup in the data directory."""
        ...
