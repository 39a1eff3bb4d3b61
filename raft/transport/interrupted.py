"""The failure of a snapshot's transfer that its sender can continue."""

from collections.abc import Awaitable, Callable


class TransferInterrupted(OSError):
    """The receiver may be restarting. `resume` tries again, and ends as `send_snapshot` does."""

    def __init__(self, message: str, resume: Callable[[], Awaitable[None]]) -> None:
        super().__init__(message)
        self.resume = resume
