"""Options and hooks of `pglog.postgres_log.PostgresLog`, and its interfaces to the application."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from pglog.identity import WalTimeline
from raft.interface import MemberId


@dataclass(frozen=True, slots=True)
class FrontEnd:
    """A process that uses this log. `info` is application data, such as addresses."""

    id: int
    info: bytes


@dataclass(frozen=True, slots=True)
class DatabaseNotes:
    """Non-fatal problems: facts that the server hides, and privileges that the role lacks."""

    hides_system: bool = False
    hides_timeline: bool = False
    hides_start_time: bool = False
    missing_rights: tuple[str, ...] = ()
    refusals: tuple[str, ...] = ()
    """The errors of servers that refuse connections."""
    lockout: str = ""
    """Why no new connection to the primary can be opened, although the open ones work."""


@dataclass(frozen=True, slots=True)
class Replacement:
    """The snapshot in `file` is about to replace a store.

    `is_ahead` means that the store has entries that the log has lost. Otherwise the log was
    truncated past the store's last entry, so this is unknown.
    """

    file: Path
    index: int
    is_ahead: bool


class FrontEndCalls(Protocol):
    """Calls to other front ends, as `raft.transport.PeerTransport` makes them. Event loop.

    A payload has at most `pglog.wire.CALL_BYTES_MAX`.
    """

    async def call(
        self,
        to: MemberId,
        method: str,
        payload: bytes,
        timeout: float,  # noqa: ASYNC109
    ) -> bytes:
        """Raises `raft.transport.CallRefused`, and `OSError` when the outcome is unknown."""


def _ignore(*_: object) -> None:
    """The default of a hook."""


@dataclass(frozen=True, slots=True)
class PostgresHooks:
    """Callbacks on the event loop, except where another thread is named. They must not raise."""

    on_front_ends: Callable[[tuple[FrontEnd, ...]], None] = _ignore
    """Gets the live front ends whenever they or their `info` change. If it raises `OSError`, it
    is called again with the next heartbeat."""
    on_database: Callable[[str], None] = _ignore
    """Gets a clause that says why PostgreSQL cannot be used; empty when it works again."""
    on_history_lost: Callable[[str], None] = _ignore
    """Gets a message: the database has lost acknowledged entries, or may have."""
    on_server: Callable[[str, WalTimeline], None] = _ignore
    """Gets the host and port of the server in use, at the start and whenever it changes."""
    on_notes: Callable[[DatabaseNotes], None] = _ignore
    """Gets the limitations of a database that otherwise works, whenever they change."""
    on_snapshot: Callable[[str], None] = _ignore
    """Gets the reason why this writer cannot take a snapshot, which makes the log grow.

    Empty after each successful snapshot, and when another front end is the writer.
    """
    on_no_space: Callable[[], None] = _ignore
    """Called on the log's thread if there is no disk space for the newest snapshot.

    The state machine's store is useless from then on, so the next start may remove it.
    """
    before_replacing: Callable[[Replacement], None] = _ignore
    """Called on the log's thread before a snapshot replaces the state machine's store, which has
    applied all its entries. If it raises `LogError`, that snapshot is not used; without another,
    the store stays and the log stops."""
    has_unannounced_loss: Callable[[], bool] = bool
    """Has the state machine had entries that the log lost, and no `lost_history_command` since?
    Called on the log's thread, at the start and once the state machine has caught up."""
    lost_history_command: Callable[[], bytes] = bytes
    """Returns the first command after a loss, for all state machines. Called on the log's thread,
    once this state machine has applied the whole log."""
    on_snapshot_skipped: Callable[[str], None] = _ignore
    """Gets the reason why the newest snapshot is unusable, if the older one was loaded instead.
    Called on the log's thread."""


@dataclass(frozen=True, slots=True)
class PostgresOptions:
    """Limits and times. A writer that pauses for `dead_seconds` loses its leadership.

    A snapshot is due when the weight of the entries after the last one exceeds the size of that
    snapshot's file and `snapshot_weight_min`. The weight is their bytes plus `entry_weight` for
    each entry, since many short entries take time to apply too.
    """

    connect_seconds: float = 10.0
    statement_seconds: float = 5.0
    beat_seconds: float = 0.5
    dead_seconds: float = 2.5
    probe_seconds: float = 5.0
    """The interval at which all addresses of the database are asked for their timeline."""
    forget_seconds: float = 60.0
    batch_entries_max: int = 512
    batch_bytes_max: int = 4 << 20
    queue_entries_max: int = 8_192
    queue_bytes_max: int = 64 << 20
    unapplied_bytes_max: int = 64 << 20
    hold_seconds: float = 5.0
    """How long a command waits for a writer that accepts it."""
    read_seconds_max: float = 5.0
    slow_commit_seconds: float = 1.0
    snapshot_weight_min: int = 64 << 20
    entry_weight: int = 1_000
    snapshot_rest_seconds: float = 10.0
    """The minimum delay between snapshots; also at least nine times the last one's duration."""
