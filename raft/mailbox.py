"""The raft thread's input: commands, taken in bounded batches, and actions to run."""

import threading
from collections import deque
from collections.abc import Callable

from raft.interface import TooManyProposals
from raft.options import NodeOptions

type Input = bytes | Callable[[], None]
"""A command, or an action."""


class Mailbox:
    """A queue: any thread puts actions, the event loop commands; the raft thread takes both."""

    def __init__(self, options: NodeOptions) -> None:
        self._options = options
        self._queue: deque[Input] = deque()
        self._asleep = threading.Lock()  # released to wake the thread
        self._asleep.acquire()
        self._gathered: list[bytes] = []
        # Each counter has one writer: the event loop of `_proposed`, the core's user of `_done`.
        self._proposed = self._proposed_bytes = 0
        self._done = self._done_bytes = 0
        self.closed = False
        """Set by the last action: `take` returns nothing after it."""

    @property
    def empty(self) -> bool:
        """Has `take` got all input? A thread that has only woken up has got none yet."""
        return not self._queue

    def propose(self, command: bytes) -> None:
        """Queue a command at once. Raises `TooManyProposals`."""
        self.gather(command)
        self.hand_over()

    def gather(self, command: bytes) -> bool:
        """Accept a command for the next `hand_over`; True for its first. Raises `TooManyProposals`.

        The first command of a loop iteration would otherwise wake the thread for itself alone.
        """
        limits = self._options
        if (
            self._proposed - self._done >= limits.queue_entries_max
            or self._proposed_bytes - self._done_bytes >= limits.queue_bytes_max
        ):
            raise TooManyProposals("too many proposals are waiting for the disk")
        self._proposed += 1
        self._proposed_bytes += len(command)
        self._gathered.append(command)
        return len(self._gathered) == 1

    def hand_over(self) -> None:
        """Queue the gathered commands."""
        if self._gathered:
            self._queue.extend(self._gathered)
            self._gathered = []
            self.wake()

    def take_gathered(self) -> list[bytes]:
        """Return the gathered commands if they are within one batch; else hand them over."""
        gathered, limits = self._gathered, self._options
        if len(gathered) > limits.batch_entries_max or _size(gathered) > limits.batch_bytes_max:
            self.hand_over()
            return []
        self._gathered = []
        return gathered

    def put(self, action: Callable[[], None]) -> None:
        """Queue an action for the raft thread."""
        self._queue.append(action)
        self.wake()

    def wake(self) -> None:
        """End the raft thread's `wait`, or its next one."""
        if self._asleep.locked():
            try:
                self._asleep.release()
            except RuntimeError:
                return  # another thread has just woken it

    def wait(self, seconds: float) -> None:
        """Sleep until there is input or a `wake`, for at most `seconds`."""
        self._asleep.acquire(True, 0.0 if self._queue else max(0.0, seconds))  # noqa: FBT003

    def take(self) -> list[bytes]:
        """Run the waiting actions, and return a bounded batch of commands."""
        limits, queue = self._options, self._queue
        commands: list[bytes] = []
        size = 0
        while queue and not self.closed:
            item = queue.popleft()
            if isinstance(item, bytes):
                commands.append(item)
                size += len(item)
                if size >= limits.batch_bytes_max or len(commands) >= limits.batch_entries_max:
                    break
            else:
                item()
        return commands

    def mark_done(self, commands: list[bytes]) -> None:
        """Count these commands as written, so that as many new ones may be queued."""
        self._done += len(commands)
        self._done_bytes += _size(commands)


def _size(commands: list[bytes]) -> int:
    size = 0
    for command in commands:
        size += len(command)
    return size
