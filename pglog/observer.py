"""The interface by which the log's thread reports to the event loop."""

from collections.abc import Sequence
from typing import Protocol

from pglog.wire import CommittedEntries
from raft.interface import Entry


class EngineObserver(Protocol):
    """Callbacks on the log's thread, which must not wait."""

    def leader_changed(self) -> None:
        """`PostgresEngine.leadership` or `verified_epoch` has changed, or `writes` become true."""

    def committed(self, committed: CommittedEntries) -> None:
        """This front end has committed these entries, which the others need."""

    def applying(self, entries: Sequence[Entry]) -> None:
        """These entries are in the log, and the state machine gets them next."""

    def skipping(self) -> None:
        """A snapshot replaces entries, which this front end does not apply one by one."""

    def give_back(self, commands: list[bytes]) -> None:
        """Send these commands to the writer: this front end has not appended them."""

    def database(self, failure: str) -> None:
        """The reason why the database fails; empty when it works."""

    def history_lost(self, message: str) -> None:
        """See `PostgresHooks.on_history_lost`."""

    def snapshot_due(self) -> None:
        """The log after the newest snapshot is long. Repeated with each commit until a new one."""
