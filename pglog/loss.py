"""Decides whether an epoch must begin by announcing lost entries. Pure; the log's thread."""

from pglog.identity import Stamp
from pglog.leader_record import LeaderRecord


class LossTracker:
    """What one front end knows about entries that the database has lost.

    `leadership` is the last writer and epoch that this front end has known.
    """

    def __init__(self, member_id: int) -> None:
        self._member_id = member_id
        self.is_suspected = False
        """The database may have lost entries that other front ends have acknowledged."""
        self.is_owed = False
        """It has lost entries that were applied here, and nobody has announced that yet."""

    def outlived_failover(
        self, seen: LeaderRecord, database: Stamp, leadership: tuple[int, int]
    ) -> bool:
        """Was this front end the writer both before and after a failover or a restore?"""
        return _has_changed(seen, database) and self._was_last_writer(seen, leadership)

    def examine(self, seen: LeaderRecord, database: Stamp, leadership: tuple[int, int]) -> None:
        """Look at the record that this front end has taken over from.

        Only the last writer knows every acknowledged entry, and so whether a failover lost one.
        """
        is_unsure = _has_changed(seen, database) and not self._was_last_writer(seen, leadership)
        self.is_suspected = self.is_suspected or is_unsure or seen.epoch < leadership[1]

    def announced(self) -> None:
        """This front end has begun an epoch with an announcement."""
        self.is_suspected = self.is_owed = False

    def _was_last_writer(self, seen: LeaderRecord, leadership: tuple[int, int]) -> bool:
        return seen.writer == leadership[0] == self._member_id and seen.epoch >= leadership[1]


def _has_changed(seen: LeaderRecord, database: Stamp) -> bool:
    was_timeline_hidden = not seen.server and database.timeline.number > 0
    return was_timeline_hidden or not seen.stamp.has_history_of(database)
