"""The application's say in which front end writes. Safety never depends on it."""

from collections.abc import Sequence

from pglog.options import FrontEnd


class WriterFitness:
    """By default all front ends are equally fit.

    Called on the monitor's thread, so no method may wait for a disk or for the event loop.
    """

    def measure(self, info: bytes, handed_index: int) -> bytes:
        """Return `info` for the next heartbeat. The state machine has entries to `handed_index`."""
        return info

    def answers_calls(self) -> bool:
        """False if this front end is as good as dead for the others."""
        return True

    def is_stalled(self, front_end: FrontEnd) -> bool:
        """Does its `info` say that it makes no progress? Also called on the event loop."""
        return False

    def replaces(self, writer: FrontEnd, live: Sequence[FrontEnd]) -> bool:
        """Should this front end take over, although the writer is alive?"""
        return False
