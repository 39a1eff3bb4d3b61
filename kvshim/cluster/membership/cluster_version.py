"""The version that the cluster runs at: commands wait for it, and the leader raises it.

`store.apply.versions` lists what each version adds; docs/design/releases.md gives the reasons.
Event loop.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from kvshim.base.errors import ClusterTooOld, RequestError
from kvshim.base.periodic import run_periodically
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.kvshim.command_pb2 import ClusterVersionRequest, ClusterVersionResponse
from kvshim.store.apply.commands import Command
from kvshim.store.apply.outcome import Effect, VersionRaised
from kvshim.store.apply.versions import LEAST_VERSIONS, kinds_above
from raft.waiters import Notifier

CHECK_SECONDS: Final = 1.0

WAIT_SECONDS: Final = 2.0
"""How long a command waits for the version that it needs.

A new cluster reaches its version sooner.
"""


class ClusterVersion:
    """The version as applied here. `closed` has the kinds of command that wait for a newer one."""

    def __init__(self, version: int) -> None:
        self._changed = Notifier()
        self._on_change: list[Callable[[], None]] = []
        self.replace(version)

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after every change of the version."""
        self._on_change.append(callback)

    def observe(self, effects: Iterable[Effect]) -> None:
        """Apply the effects of a batch."""
        for effect in effects:
            if isinstance(effect, VersionRaised):
                self.replace(effect.version)

    def replace(self, version: int) -> None:
        """Set the version, and admit the commands that wait for it."""
        self.current = version
        self.closed = kinds_above(version)
        for callback in self._on_change:
            callback()
        self._changed.notify()

    async def admit(self, command: Command) -> None:
        """Wait until a command may be proposed. Raises `ClusterTooOld`."""
        kind = command.kind
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                while kind in self.closed:
                    await self._changed.wait()
        except TimeoutError:
            raise ClusterTooOld(
                f"this request requires cluster version {LEAST_VERSIONS[kind]}, but the cluster is "
                f"at version {self.current}: upgrade kvshim on every member (`kvshim status` shows "
                "which ones are outdated)"
            ) from None


class VersionRaiser:
    """As the leader, raises the version up to `AUTOMATIC_VERSION`, once all members support that.

    `announced` returns, by member, the newest version that its binary supports.
    """

    def __init__(
        self,
        version: ClusterVersion,
        leadership: Leadership,
        registry: MemberRegistry,
        proposer: Proposer,
        announced: Callable[[], Mapping[int, int]],
    ) -> None:
        self._version = version
        self._leadership = leadership
        self._registry = registry
        self._proposer = proposer
        self._announced = announced
        self._wake = asyncio.Event()
        leadership.on_change(self._wake.set)

    async def run(self) -> None:
        """Check at every change of leader, and every second while this member may raise the
        version.
        """
        # After a `RequestError` the next step, or the next leader, raises the version.
        await run_periodically(
            self._step, CHECK_SECONDS, retry_on=(RequestError,), wake=self._wake.wait
        )

    async def _step(self) -> None:
        self._wake.clear()
        while not self._leadership.leads or self._version.current >= AUTOMATIC_VERSION:
            await self._wake.wait()
            self._wake.clear()
        await self._raise_if_announced()

    async def _raise_if_announced(self) -> None:
        known = {**self._announced(), self._registry.own_id: AUTOMATIC_VERSION}
        members = [member.id for member in self._registry.members]
        if not members or any(member not in known for member in members):
            return
        lowest = min(AUTOMATIC_VERSION, *(known[member] for member in members))
        if lowest > self._version.current:
            request = ClusterVersionRequest(version=lowest)
            await self._proposer.propose(
                Command("cluster_version", request), ClusterVersionResponse
            )
