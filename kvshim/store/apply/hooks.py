"""The callbacks through which the state machine reaches the rest of a node."""

from collections.abc import Callable
from dataclasses import dataclass

from kvshim.base.errors import CorruptStore, DamagedRow
from kvshim.store.apply.outcome import Outcome
from raft.interface import Index


class BatchTiming:
    """The duration of a batch, and of each COMMIT since the previous one, in seconds."""

    __slots__ = ("commit_seconds", "entries", "seconds")

    def __init__(self, entries: int, seconds: float, commit_seconds: list[float]) -> None:
        self.entries = entries
        self.seconds = seconds
        self.commit_seconds = commit_seconds


@dataclass(frozen=True, slots=True)
class ApplyHooks:
    """Called by the thread that applies, possibly the event loop: they must not block."""

    deliver: Callable[[Outcome], None]
    """Gets the outcome of each batch, and of each installed snapshot."""
    on_applied: Callable[[Index], None]
    """Called when a batch is applied or a snapshot is in use, before `deliver`."""
    on_batch: Callable[[BatchTiming], None]
    on_command: Callable[[str, float, bool], None]
    """Gets the kind of a command, its duration in seconds, and whether it succeeded."""
    on_unreadable: Callable[[Index], None]
    """Called for an entry that has no effect, because no member can read it."""
    on_log_move: Callable[[], object]
    """Called when `ApplyMachine.log_move` may have changed."""
    on_corrupt: Callable[[CorruptStore], bool]
    """Called when the store is damaged. Returns True to wait for a replacement, False to stop."""
    may_withhold: Callable[[DamagedRow], bool]
    """Called before that for a damaged row. Returns True if no replacement will come: a command
    is then applied if its effect is known without the value."""
    is_damaged: Callable[[], bool]
    """Returns whether the store in use is known to be damaged."""
    on_fatal: Callable[[BaseException], None]
    on_shortage: Callable[[BaseException], None]
    """Called each time that a shortage postpones the installation of a snapshot."""
    sync_seconds: Callable[[], float]
    """Returns the duration of the log's last write. Called by the caller of `apply`."""
    is_awaited: Callable[[int], bool]
    """Returns whether a client of this member waits for the response to the command of this id."""


def offline_hooks(on_fatal: Callable[[BaseException], None]) -> ApplyHooks:
    """Hooks for a store outside a running node: nothing is reported, and nothing repaired."""
    return ApplyHooks(
        deliver=_ignore,
        on_applied=_ignore,
        on_batch=_ignore,
        on_command=_ignore,
        on_unreadable=_ignore,
        on_log_move=_ignore,
        on_corrupt=lambda _: False,
        may_withhold=lambda _: True,
        is_damaged=lambda: False,
        on_fatal=on_fatal,
        on_shortage=_ignore,
        sync_seconds=lambda: 0.0,
        is_awaited=lambda _: True,
    )


def _ignore(*_: object) -> None:
    pass
