"""The writer's queue of commands, including those of a commit whose outcome is unknown.

A command leaves the queue when it is certainly in the log, or when another front end sends it. Only
the log's thread uses the queue, and any thread its mailbox (`raft.mailbox`).
"""

from collections import deque
from typing import Final, Self

from pglog import snapshots
from pglog.batch import EntryBatch
from pglog.entries import EntryMissing, EntryPosition, read
from pglog.options import PostgresOptions
from pglog.session import PostgresSession
from raft.mailbox import Mailbox
from raft.options import NodeOptions

_MEBIBYTE: Final = 1 << 20


class ForwardedCommand(bytes):
    """A command of another front end, which sends it again if `epoch` ends without it."""

    epoch: int

    @classmethod
    def of(cls, command: bytes, epoch: int) -> Self:
        """Mark a command for the writer's queue."""
        made = cls(command)
        made.epoch = epoch
        return made


class ProposalQueue:
    """The queue of proposals. Other threads use only `mailbox`."""

    def __init__(self, options: PostgresOptions) -> None:
        self._limits = NodeOptions(
            batch_entries_max=options.batch_entries_max,
            batch_bytes_max=options.batch_bytes_max,
            queue_entries_max=options.queue_entries_max,
            queue_bytes_max=options.queue_bytes_max,
        )
        self.mailbox = Mailbox(self._limits)
        self._queue: deque[bytes] = deque()
        self._unknown: EntryBatch | None = None

    def __len__(self) -> int:
        return len(self._queue)

    def receive_input(self) -> None:
        """Run the mailbox's actions, and queue its commands."""
        self._queue.extend(self.mailbox.take())

    def next_batch(self, first_index: int, epoch: int) -> EntryBatch | None:
        """Return the first commands as a batch for one row; None if there are none.

        The batch's outcome is unknown until `written` or `discard_batch`.
        """
        if any(
            isinstance(command, ForwardedCommand) and command.epoch != epoch
            for command in self._queue
        ):
            self._drop_forwarded(epoch)
        commands: list[bytes] = []
        size = 0
        for command in self._queue:
            full = size >= self._limits.batch_bytes_max
            if full or len(commands) == self._limits.batch_entries_max:
                break
            size += len(command)
            commands.append(command)
        if commands:
            self._unknown = EntryBatch.of(first_index, epoch, commands)
        return self._unknown

    def written(self) -> None:
        """The batch is in the log."""
        batch, self._unknown = self._unknown, None
        if batch is not None:
            self._take(batch.last - batch.first + 1)

    def discard_batch(self) -> None:
        """The batch is not in the log: its commands go with the next one."""
        self._unknown = None

    def resolve_unknown(self, session: PostgresSession) -> None:
        """Check whether the log has the batch of an unresolved commit, whose epoch has ended."""
        batch = self._unknown
        if batch is None:
            return
        try:
            read(session, EntryPosition(batch.last, batch.term), batch.last, _MEBIBYTE)
        except EntryMissing:
            if batch.last >= snapshots.log_begins(session):
                self.discard_batch()
                return
        self.written()  # or it is too old to tell, and no client waits any more

    def take_all(self) -> list[bytes]:
        """Remove and return all commands; none while a batch's outcome is unknown."""
        if self._unknown is not None:
            return []
        self._drop_forwarded(0)
        return self._take(len(self._queue))

    def _drop_forwarded(self, but: int) -> None:
        """Drop forwarded commands of earlier epochs; their senders resend them."""
        kept: deque[bytes] = deque()
        dropped: list[bytes] = []
        for command in self._queue:
            stays = not isinstance(command, ForwardedCommand) or command.epoch == but
            (kept if stays else dropped).append(command)
        self._queue = kept
        self.mailbox.mark_done(dropped)

    def _take(self, count: int) -> list[bytes]:
        taken = [self._queue.popleft() for _ in range(count)]
        self.mailbox.mark_done(taken)
        return taken
