"""A member without data: it asks the others who the members are, and finds one to serve clients.

It runs the same code as every member, with an empty store and log, or with old ones from when it
held the data. No member sends it anything, so it keeps its member list current by polling. When the
list says that it should receive the log, it connects to the others, and the snapshot that follows
makes it a standby. Event loop.

A member that was down for a long time may have become a spare, which neither its store nor its log
can tell it. So a member that has no leader polls as well.
"""

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from kvshim.base.periodic import next_tick
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import FOLLOW, MemberCalls
from kvshim.cluster.membership.spare_registry import CHANGE_SECONDS_MAX
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import (
    FollowAnswer,
    FollowRequest,
    Member,
    MemberAttributesRequest,
)
from raft.transport.options import CallRefused
from raft.types import LogError

LEADERLESS_SECONDS: Final = 3.0
"""After this long without a leader, a member asks whether it still gets the log."""
ASK_SECONDS: Final = CHANGE_SECONDS_MAX + 3.0
CHECK_SECONDS: Final = 1.0
RETRY_SECONDS: Final = 0.5
ANSWER_VALID_SECONDS: Final = ASK_SECONDS + 1.0
"""How long an answer is valid. The next one arrives sooner."""
FORWARD_SECONDS: Final = 5.0
"""How long to look for a member that serves a client. An election takes less."""


class LocalMember(Protocol):
    """This member's own attributes and stored state, and whom it can ask."""

    def attributes(self) -> MemberAttributesRequest:
        """Its name and addresses."""
        ...

    def has_data(self) -> bool:
        """Does the store say that this member holds the data?"""
        ...

    def holders(self) -> Sequence[Member]:
        """The members that get the log, as far as it knows them."""
        ...

    async def remember(self, members: Sequence[Member]) -> None:
        """Keep the members for a start without a store."""


class DatalessMember:
    """Polls other members while this one has no data, or has no leader."""

    def __init__(
        self,
        context: MemberContext,
        calls: MemberCalls,
        local: LocalMember,
        now: Callable[[], float],
    ) -> None:
        self._registry = context.registry
        self._leadership = context.leadership
        self._store = context.store
        self._log = context.log
        self._logger = context.logger
        self._calls = calls
        self._local = local
        self._now = now
        self._state = b""
        self._leader_id = 0
        self._heard_from = 0
        self._heard_at: float | None = None
        self._held = False
        self._needed = 0
        """The entry that the store must have applied before this member serves clients."""
        self.was_forwarding = False
        """The value of `forwards` at the last check. Any thread."""
        self._found = asyncio.Event()
        self.on_forwarding: list[Callable[[], None]] = []
        """Called when other members begin to serve the clients of this one."""
        self.on_serving: list[Callable[[], None]] = []
        """Called when this member begins to serve its clients itself."""

    @property
    def forwards(self) -> bool:
        """Do other members serve the clients of this one? Checked on every client call."""
        own = self._registry.own
        if own is None or not own.managed:
            return False
        return self.lacks_data or own.spare

    @property
    def lacks_data(self) -> bool:
        """Is the store from before this member was added? It may then lack the users too."""
        self._held = self._held or (
            self._store.applied_index >= self._needed and self._local.has_data()
        )
        return not self._held

    @property
    def leader_id(self) -> int:
        """The leader named in the last answer; 0 if no member has answered recently."""
        return self._leader_id if self.in_touch else 0

    @property
    def in_touch(self) -> bool:
        """Has a member answered recently? Any thread."""
        heard_at = self._heard_at
        return heard_at is not None and self._now() - heard_at < ANSWER_VALID_SECONDS

    async def found(self) -> None:
        """Wait until a member that knows a leader has answered."""
        await self._found.wait()

    async def run(self) -> None:
        """Poll whenever that is needed, until cancelled."""
        while True:
            self._notify_of_change()
            if not self._must_ask():
                await next_tick(CHECK_SECONDS)
            elif not await self._ask_any():
                self._heard_at = None
                await asyncio.sleep(RETRY_SECONDS)

    def servers(self) -> list[Member]:
        """Members that can serve a client, in an order that differs from spare to spare."""
        own_id = self._registry.own_id

        def order(member: Member) -> bytes:
            return hashlib.sha256(f"{own_id:x} {member.id:x}".encode()).digest()

        others = (m for m in self._local.holders() if m.id != own_id)
        return sorted(others, key=order)

    def _notify_of_change(self) -> None:
        forwards = self.forwards
        if forwards and not self.was_forwarding:
            self._logger.info(LogEvent.FOLLOWING, member_id=f"{self._registry.own_id:x}")
            for callback in self.on_forwarding:
                callback()
        elif self.was_forwarding and not forwards:
            for callback in self.on_serving:
                callback()
        self.was_forwarding = forwards

    def _must_ask(self) -> bool:
        own = self._registry.own
        if own is not None and own.spare:
            return True
        leadership = self._leadership
        leaderless_seconds = self._now() - leadership.since
        return (
            not leadership.has_leader
            and leaderless_seconds > LEADERLESS_SECONDS
            and len(self._registry.members) > 1
            and not self._log.status().refusal  # the answers would be of another history
        )

    async def _ask_any(self) -> bool:
        """Ask the leader, the one that answered last, then others, until one knows a leader."""
        ids = [member.id for member in self.servers()]
        for first in (self._heard_from, self._leader_id):
            if first in ids:
                ids.remove(first)
                ids.insert(0, first)
        for member in ids:
            if await self._ask(member):
                return True
        return False

    async def _ask(self, member: int) -> bool:
        request = FollowRequest(state=self._state, format_version=FORMAT_VERSION)
        if self._is_spare():
            request.attributes.CopyFrom(self._local.attributes())
        try:
            answer = await self._calls.ask(member, FOLLOW, request, ASK_SECONDS)
        except OSError, CallRefused, LogError:
            self._state = b""
            return False
        self._heard_from, self._heard_at = member, self._now()
        self._state, self._leader_id = answer.state, answer.leader_id
        await self._apply(answer)
        if answer.leader_id:
            self._found.set()
        return bool(answer.leader_id)

    async def _apply(self, answer: FollowAnswer) -> None:
        """Adopt the member list, unless this store has applied more."""
        own = next((m for m in answer.members if m.id == self._registry.own_id), None)
        if own is None or answer.applied_index <= self._store.applied_index:
            return
        if not own.spare and not self._is_spare():
            return  # the log tells it once there is a leader
        if list(self._registry.members) != list(answer.members):
            self._registry.replace(answer.members)
            self._held, self._needed = False, answer.applied_index  # the store may be an old one
            await self._local.remember(answer.members)

    def _is_spare(self) -> bool:
        own = self._registry.own
        return own is not None and own.spare
