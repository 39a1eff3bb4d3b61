"""Finds the commands of this member that a change of leader has lost.

A command is appended in the term in which it was proposed, or never, and terms in a log never fall.
So a command that was not committed before an entry of a later term never will be, and may be
proposed again. Forgetting a command is always safe: its outcome then stays unknown. For the user of
the core.

docs/design/log.md has the reasons.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raft.interface import Entry, Term

KEY_BYTES: Final = 32
"""Commands are recognised by their first bytes, so that a long one costs no more than a short one.
An entry counts as every command that begins like it."""

WATCHED_BYTES_MAX: Final = 32 << 20
OVERHEAD_BYTES: Final = 200
"""The memory that watching a command takes, besides its data."""

WATCH_SECONDS: Final = 60.0
"""A command is watched for this long after its deadline, since its client may wait longer."""


class _Proposed:
    def __init__(self, command: bytes, term: Term, deadline: float) -> None:
        self.command = command
        self.term = term
        self.deadline = deadline


class LostCommands:
    """Watches commands until they are committed, and passes lost ones to `on_lost`, once."""

    def __init__(self, on_lost: Callable[[Sequence[bytes]], None]) -> None:
        self._on_lost = on_lost
        self._watched: dict[bytes, _Proposed] = {}
        self._watched_bytes = 0
        self._committed_term = Term(0)

    def watch(self, commands: Sequence[bytes], term: Term, deadline: float) -> None:
        """The core has appended or forwarded these commands in `term`."""
        for command in commands:
            key = command[:KEY_BYTES]
            if self._watched_bytes < WATCHED_BYTES_MAX and key not in self._watched:
                self._watched[key] = _Proposed(command, term, deadline)
                self._watched_bytes += len(command) + OVERHEAD_BYTES

    def withdraw(self, commands: Sequence[bytes], term: Term) -> bool:
        """Stop watching commands that were refused; False if `on_lost` may have got them."""
        if term < self._committed_term:
            return False
        for command in commands:
            self._forget(command)
        return True

    def committed(self, entries: Sequence[Entry]) -> None:
        """These are the next committed entries."""
        if self._watched:
            for entry in entries:
                self._forget(entry.data)
        term = entries[-1].term
        if term > self._committed_term:
            self._committed_term = term
            lost = [proposed.command for proposed in self._watched.values() if proposed.term < term]
            for command in lost:
                self._forget(command)
            if lost:
                self._on_lost(lost)

    def skipped(self) -> None:
        """A snapshot takes the place of committed entries, which may hold any watched command."""
        self._watched.clear()
        self._watched_bytes = 0

    def expire(self, now: float) -> None:
        """Forget old commands, which the network has lost while the leader stayed."""
        expired: list[bytes] = []
        for proposed in self._watched.values():
            if proposed.deadline + WATCH_SECONDS > now:
                break
            expired.append(proposed.command)
        for command in expired:
            self._forget(command)

    def _forget(self, command: bytes) -> None:
        proposed = self._watched.pop(command[:KEY_BYTES], None)
        if proposed is not None:
            self._watched_bytes -= len(proposed.command) + OVERHEAD_BYTES
