"""What a member needs from either kind of log, beyond `raft.interface.ReplicatedLog`."""

from collections.abc import Sequence
from typing import Protocol

from raft.interface import ReplicatedLog, StateMachine
from raft.transport import PeerTransport, Receiver


class LogHandle(ReplicatedLog, Protocol):
    """The log, with a way to give up leadership."""

    async def resign(self) -> None:
        """Transfer leadership, if this member leads and another voter can take over."""


class LogLink(Receiver, Protocol):
    """The log's traffic between members. Event loop."""

    def connect(self, machine: StateMachine, transport: PeerTransport) -> None:
        """Connect the log to what applies its entries, and to the transport.

        Called before it starts.
        """

    def listens(self, addresses: Sequence[tuple[str, int]]) -> None:
        """Learn at which hosts and ports this member listens. Called before the log starts."""

    async def start(self) -> None:
        """Prepare for traffic: the log runs, and the transport starts next."""

    async def stop(self) -> None:
        """Abort transfers in progress; the transport is still running."""
