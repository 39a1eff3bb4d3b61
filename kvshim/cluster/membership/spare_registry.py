"""Tracks which spares are present, and answers their polls. Runs on members with data.

A spare asks one member, preferably the leader, who the members are. The answer waits for a change
or for some seconds. So a spare costs an occasional small call, and the leader knows which spares
it can give a role. The member that is asked also calls the spare: one whose peer port is closed
could never get the data. Event loop.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from kvshim.base.errors import RequestError
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import FollowAnswer, FollowRequest, MemberAttributesRequest
from kvshim.store.apply.members import members_of
from kvshim.store.mvcc.store import Store
from raft.transport.failures import describe
from raft.transport.options import CallPeer, CallRefused
from raft.types import LogError
from raft.waiters import Notifier

CHANGE_SECONDS_MAX: Final = 5.0
"""How long an answer waits for a change."""
ABSENT_SECONDS: Final = 3.0
"""A spare that has not polled for this long is absent."""
CALL_BACK_SECONDS: Final = 30.0
"""How long an answered call is valid. Spares without one are called at each poll."""
CALL_ABSENT_SECONDS: Final = 5.0
STATE_BYTES: Final = 16


class SpareRegistry:
    """Answers spares, and knows which of them are present."""

    def __init__(
        self,
        store: Store,
        registry: MemberRegistry,
        leadership: Leadership,
        *,
        publish: Callable[[MemberAttributesRequest], Awaitable[None]],
        call: Callable[[int], Awaitable[object]],
        now: Callable[[], float],
    ) -> None:
        """`publish` publishes a member's name through the log. Raises `RequestError`.

        `call` returns when a member has answered. Raises `OSError`, `CallRefused`, `LogError`.
        """
        self._store = store
        self._registry = registry
        self._publish = publish
        self._call = call
        self._leadership = leadership
        self._now = now
        self._asking: dict[int, int] = {}
        self._asked_at: dict[int, float] = {}
        self._formats: dict[int, int] = {}
        self._answered_at: dict[int, float] = {}
        self._failures: dict[int, str] = {}
        self._changed = Notifier()
        registry.listeners.append(lambda _: self._changed.notify())
        leadership.on_change(self._changed.notify)

    async def run(self) -> None:
        """As leader, call the absent spares, until cancelled.

        Nobody else connects to a spare. If all members that it knew have left or moved, this call
        gives it an address to ask.
        """
        while True:
            await self._leadership.wait_until_leading()
            await asyncio.gather(*map(self._call_absent, self._spares() - self.present()))
            if not self._spares():
                await self._registry.changed()
            await next_tick(CALL_ABSENT_SECONDS)

    async def _call_absent(self, member: int) -> None:
        with suppress(OSError, CallRefused, LogError):
            await self._call(member)

    def present(self) -> set[int]:
        """Members that are polling, or have just polled."""
        since = self._now() - ABSENT_SECONDS
        self._asked_at = {m: at for m, at in self._asked_at.items() if at > since}
        return self._asked_at.keys() | self._asking.keys()

    def reached(self) -> set[int]:
        """Spares that poll, and that answer calls."""
        return self._spares() & self.present() & self._answered_at.keys()

    def failures(self) -> dict[int, str]:
        """By polling spare, why it cannot be called."""
        asking = self._spares() & self.present()
        return {member: why for member, why in self._failures.items() if member in asking}

    def announced(self) -> dict[int, int]:
        """By present member, the newest cluster version that its binary supports."""
        return {member: self._formats[member] for member in self.present()}

    async def handle(self, request: FollowRequest, caller: CallPeer) -> FollowAnswer:
        """Answer `FOLLOW`."""
        member = caller.member_id
        if member is None:
            raise CallRefused("not-a-member", "only cluster members may make this request")
        self._formats[member] = request.format_version
        self._asking[member] = self._asking.get(member, 0) + 1
        try:
            await self._publish_attributes(member, request)
            if member in self._spares():
                await self._call_back(member)
            return await self._answer(request.state)
        finally:
            self._asking[member] -= 1
            if not self._asking[member]:
                del self._asking[member]
            self._asked_at[member] = self._now()

    def _spares(self) -> set[int]:
        return {member.id for member in self._registry.members if member.spare}

    async def _call_back(self, member: int) -> None:
        now = self._now()
        if now - self._answered_at.get(member, -CALL_BACK_SECONDS) < CALL_BACK_SECONDS:
            return
        try:
            await self._call(member)
        except (OSError, CallRefused, LogError) as error:
            self._answered_at.pop(member, None)
            self._failures[member] = describe(error)
        else:
            self._answered_at[member] = now
            self._failures.pop(member, None)

    async def _publish_attributes(self, member: int, request: FollowRequest) -> None:
        """Publish the spare's name if it is new: the spare itself cannot write to the log."""
        if self._leadership.has_leader and request.HasField("attributes"):
            request.attributes.id = member
            try:
                await self._publish(request.attributes)
            except RequestError as error:
                raise CallRefused("refused", error.message) from None

    async def _answer(self, known: bytes) -> FollowAnswer:
        answer = self._read()
        try:
            async with asyncio.timeout(CHANGE_SECONDS_MAX):
                while answer.state == known:
                    await self._changed.wait()
                    answer = self._read()
        except TimeoutError:
            pass
        return answer

    def _read(self) -> FollowAnswer:
        # Read first: the snapshot below is at this index or a later one.
        applied_index = self._store.applied_index
        with self._store.read_meta() as view:
            members = members_of(view)
        answer = FollowAnswer(members=members, leader_id=self._leadership.leader_id)
        encoded = answer.SerializeToString(deterministic=True)
        answer.state = hashlib.sha256(encoded).digest()[:STATE_BYTES]
        answer.applied_index = applied_index
        return answer
