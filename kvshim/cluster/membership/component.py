"""Membership: the roles of all members, and this member's published attributes.

The leader assigns roles and raises the cluster version; a member without data finds others to serve
its clients; each member publishes its name and addresses. Event loop.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from kvshim.base.component import first_of
from kvshim.base.errors import RequestError
from kvshim.base.periodic import next_tick, run_periodically
from kvshim.base.shortage import outlast_shortage
from kvshim.cluster.membership.cluster_version import VersionRaiser
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.dataless_member import DatalessMember, LocalMember
from kvshim.cluster.membership.joined import Joined, Peer
from kvshim.cluster.membership.member_calls import FOLLOW
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.roles import RoleNumbersSetting, Roles
from kvshim.cluster.membership.spare_registry import SpareRegistry
from kvshim.config.joiner_flags import shared_flags
from kvshim.config.model import SetupFor
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT, STANDBYS_MAX, RoleNumbers
from kvshim.config.url import ANYWHERE, Url, parse_url
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import BackupRetention, Member, MemberAttributesRequest
from kvshim.store.apply.members import members_of
from kvshim.store.apply.role_numbers import role_numbers_of
from kvshim.store.apply.versions import RETENTION_VERSION, ROLES_VERSION

PUBLISH_RETRY_SECONDS: Final = 1.0
"""The pause after this member failed to publish its name and addresses."""

CHECK_SECONDS: Final = 60.0
"""Compare them this often, even if neither the members nor the version changed."""


class ClusterMembership(LocalMember):
    """Assigns member roles and publishes this member's attributes."""

    def __init__(self, context: MemberContext, peers: Peers) -> None:
        """Nothing runs yet. Raises `PkiError` if joined.json cannot be read."""
        self._context = context
        self._peers = peers
        self._joined = Joined.load(context.data_dir)
        self._numbers_published = False
        self._outdated = asyncio.Event()
        context.registry.listeners.append(lambda _: self._outdated.set())
        context.version.on_change(self._outdated.set)
        now = asyncio.get_running_loop().time
        self.numbers = RoleNumbersSetting(context.proposer, self.held_numbers)
        self.version_raiser = VersionRaiser(
            context.version, context.leadership, context.registry, context.proposer, peers.announced
        )
        self.roles = Roles(context, peers, self.wanted_numbers, now)
        self.dataless = DatalessMember(context, peers.calls, self, now)
        self._spares = spares = SpareRegistry(
            context.store,
            context.registry,
            context.leadership,
            publish=self._publish,
            call=peers.ping,
            now=now,
        )
        peers.set_spares(spares, lambda: self.dataless.leader_id)
        peers.calls.answer_caller(FOLLOW, spares.handle)

    async def run(self) -> None:
        """Assign roles and find members, until cancelled. Ends as `Peers.run` does."""
        await first_of(
            self._peers.run(),
            self.roles.run(),
            self.dataless.run(),
            self.version_raiser.run(),
            self._spares.run(),
        )

    async def publish_attributes(self) -> None:
        """Publish this member's name and addresses if they have changed, retrying until done.

        A spare sends them with its polls.
        """
        while not self.dataless.forwards:
            try:
                await self._publish(self.attributes())
                if not self._numbers_published:
                    await self._publish_numbers()
                    self._numbers_published = True
            except RequestError:
                await asyncio.sleep(PUBLISH_RETRY_SECONDS)
            else:
                return

    async def keep_published(self) -> None:
        """Publish this member's attributes whenever they may be outdated, until cancelled."""

        async def step() -> None:
            self._outdated.clear()
            await self.publish_attributes()

        await next_tick(CHECK_SECONDS, self._outdated.wait)
        await run_periodically(step, CHECK_SECONDS, wake=self._outdated.wait)

    def alarms(self) -> Sequence[tuple[int, int]]:
        """(member id, alarm type) of every active alarm. Any thread.

        None while other members serve the clients of this one: its own store may be an old one.
        """
        return () if self.dataless.was_forwarding else self._context.alarms.active

    def held_numbers(self) -> RoleNumbers | None:
        """The target numbers of voters and standbys, according to this member's store."""
        with self._context.store.read_meta() as view:
            return role_numbers_of(view)

    def wanted_numbers(self) -> RoleNumbers:
        """The same, but all members keep the data while any member's version lacks spares."""
        numbers = self.held_numbers() or ROLE_NUMBERS_DEFAULT
        if self._context.version.current >= ROLES_VERSION:
            return numbers
        return RoleNumbers(numbers.voters, STANDBYS_MAX)

    async def _publish_numbers(self) -> None:
        """The first node's flags set the cluster's numbers; other nodes' flags have no effect."""
        config = self._context.config
        if not config.role_numbers_given:
            return
        if self._joined is None:
            held = await self.numbers.begin(config.role_numbers)
        else:
            held = self.held_numbers() or ROLE_NUMBERS_DEFAULT
        if held != config.role_numbers:
            self._context.logger.warn(
                LogEvent.ROLE_NUMBERS_DIFFER, voters=held.voters, standbys=held.standbys
            )

    def has_data(self) -> bool:
        if self._context.config.datastore_endpoint:
            return True  # no store lists a front end, which serves only after it has caught up
        own_id = self._context.registry.own_id
        with self._context.store.read_meta() as view:
            return any(m.id == own_id and not m.spare for m in members_of(view))

    def holders(self) -> Sequence[Member]:
        return self._peers.holders()

    def attributes(self) -> MemberAttributesRequest:
        config, joined = self._context.config, self._joined
        return MemberAttributesRequest(
            id=self._context.registry.own_id,
            name=joined.name if joined and config.name == "default" else config.name,
            client_urls=[str(url) for url in self._client_urls()],
            failure_domain=config.failure_domain,
            retention=BackupRetention(
                keep_ms=config.backup_retention.keep_ms,
                keep_daily_ms=config.backup_retention.keep_daily_ms,
            ),
            shared_flags=shared_flags(config),
        )

    def _client_urls(self) -> Sequence[Url]:
        """Nodes of `kvshim setup` prefer their peer host: the default route may be a NAT card's."""
        config, own = self._context.config, self._context.registry.own
        urls = config.advertise_client_urls
        is_detected = config.listen_client_urls[0].host == ANYWHERE
        if (
            config.setup_for is SetupFor.NONE
            or config.advertise_client_urls_given
            or not is_detected
        ):
            return urls
        with suppress(ValueError):  # `etcdctl member update` accepts more than a flag does
            for peer in map(parse_url, own.peer_urls if own is not None else ()):
                if not peer.is_local and peer.host != ANYWHERE:
                    return [replace(url, host=peer.host) for url in urls]
        return urls

    async def _publish(self, request: MemberAttributesRequest) -> None:
        """Use this member's cluster version: a spare's own store does not have the current one."""
        if self._context.version.current < ROLES_VERSION:
            request.failure_domain = ""
        if self._context.version.current < RETENTION_VERSION:
            request.ClearField("retention")
            request.ClearField("shared_flags")
        await self._context.registry.publish(request)

    async def remember(self, members: Sequence[Member]) -> None:
        if self._joined is not None:
            kept = replace(self._joined, members=tuple(map(Peer.of, members)))
            await outlast_shortage(partial(kept.save, self._context.data_dir))
