"""`--initial-cluster-state=auto`: a node without data joins, bootstraps or waits.

It asks all listed peers in rounds, and acts only on the answers of one round. Event loop.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.base.advice import one_line
from kvshim.base.errors import KvshimError
from kvshim.cluster.joining.auto_admission import new_auto_id
from kvshim.cluster.membership.member_calls import AUTO_JOIN, ask_address
from kvshim.cluster.operator.admin_socket import NOT_BEGUN_CODE
from kvshim.config.model import ClusterState, Config
from kvshim.logs import LogEvent, Logger
from kvshim.node.startup import auto_advice
from kvshim.node.startup.auto_choice import PeerAnswers
from kvshim.node.startup.founding import answering, own_incarnation
from kvshim.node.startup.initial_members import Founder, initial_members
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest, Member
from kvshim.recovery.comparison.cluster_info import NO_DATA_CODE
from kvshim.recovery.comparison.member_client import OutsiderClient, options_by_flags
from kvshim.serving.http.waiting import health_pages, refusing_socket
from raft.interface import LogError, MemberId
from raft.transport import (
    CallPeer,
    CallRefused,
    Hello,
    Identity,
    PeerCertificate,
    TransportHooks,
)
from raft.transport.options import Purpose

JOIN_SECONDS: Final = 30.0
BACKUPS_SECONDS: Final = 10.0
"""How long a look at the backups may take, and how long its result counts."""
SILENCE_SECONDS: Final = 10.0
"""How long restored data waits for silent members, which may have been started together with it."""
TURN_SECONDS: Final = 5.0
"""Each later name waits this much longer, so that it finds an earlier one that was restored too."""

_PAUSE_SECONDS_MIN: Final = 0.1
_PAUSE_SECONDS_MAX: Final = 1.0
_QUIET_SECONDS: Final = 2.0
_LOG_AGAIN_SECONDS: Final = 60.0
_NO_DATA: Final = "this node has no data, and is waiting for a cluster"
_JOINING: Final = "this node has no data, and is joining a cluster"
_UNCHECKED: Final = "it has no data, and has not checked the backups yet"
_FORBIDDEN: Final = "--initial-cluster-state=auto-join forbids a new cluster"


@dataclass(frozen=True, slots=True)
class Admitted:
    """The leader has added this node as a learner."""

    cluster_id: int
    member_id: int
    members: Sequence[Member]


@asynccontextmanager
async def auto_start(config: Config, directory: Path, logger: Logger) -> AsyncIterator[AutoStart]:
    """Inside the block the node is live but not ready. Raises `StartupError`."""
    async with AsyncExitStack() as stack:
        start = AutoStart(config, directory, logger)
        stack.push_async_callback(start.stop)
        await stack.enter_async_context(health_pages(config, directory, logger, _NO_DATA))
        await stack.enter_async_context(
            refusing_socket(directory, lambda: start.reason, logger, code=NOT_BEGUN_CODE)
        )
        yield start


class _NewId(TransportHooks):
    """The id under which this process joins. It is not stored, so no other disk can claim it."""

    def __init__(self) -> None:
        self.value = new_auto_id()

    def removed(self, reported_by: MemberId) -> None:
        self.value = new_auto_id()


class AutoStart:
    """Each public method waits for as long as it takes. `reason` says what for."""

    def __init__(self, config: Config, directory: Path, logger: Logger) -> None:
        self._config, self._directory, self._logger = config, directory, logger
        self._initial = initial_members(config)
        self._options = options_by_flags(config, directory, logger)
        self._client = OutsiderClient(self._options)
        self._new_id = _NewId()
        self._incarnation = 0
        self._may_found = config.initial_cluster_state is ClusterState.AUTO
        self._backups, self._backups_valid_until = "", 0.0
        self._are_backups_unreadable = False
        self._now = asyncio.get_running_loop().time
        self._log_at = self._now() + _QUIET_SECONDS
        self._logged: KvshimError | None = None
        self._pause = _PAUSE_SECONDS_MIN
        self.reason = KvshimError(_NO_DATA)

    async def stop(self) -> None:
        """End the calls in progress."""
        await self._client.aclose()

    async def join_or_found(self) -> Admitted | Mapping[int, int]:
        """Join a cluster, or return the incarnations of the members with which to bootstrap."""
        self._incarnation = own_incarnation(self._directory)
        as_founder = Identity(self._initial.cluster_id, self._initial.own.member_id)
        refusing = replace(self._options, authorize=lambda _certificate, _hello: _NO_DATA)
        while True:
            async with answering(as_founder, self._answer_empty, self._config, refusing):
                outcome = await self._leader_or_founders()
            if not isinstance(outcome, tuple):
                return outcome
            if (admitted := await self._join(*outcome)) is not None:
                return admitted

    async def members_of(self, cluster_id: int, own_id: int) -> list[Member]:
        """The members of the cluster that this node has joined, to resume that."""
        while True:
            peers = await self._ask_all()
            for info in (*peers.leaders.values(), *peers.running.values()):
                listed = list(info.members.members)
                if info.cluster_id == cluster_id and any(m.id == own_id for m in listed):
                    return listed
            await self._wait(auto_advice.own_cluster_missing(cluster_id, peers, self._config))

    async def until_others_are_empty(self) -> None:
        """Return once no other listed member has data."""
        while not (peers := await self._ask_all()).are_all_empty:
            await self._wait(auto_advice.others_not_empty(peers))

    async def until_no_other_runs(self) -> None:
        """Return once no other listed member answers from a cluster, or is likely to."""
        earlier = sum(peer.name < self._initial.own.name for peer in self._initial.others)
        seconds = SILENCE_SECONDS + earlier * TURN_SECONDS
        until = self._now() + seconds
        while not (peers := await self._ask_all()).are_all_empty:
            if peers.running:
                until = self._now() + seconds  # it may only restart
                await self._wait(auto_advice.old_cluster_runs(peers, self._config))
            elif self._now() < until:
                await self._wait(auto_advice.others_may_be_starting(peers, seconds))
            else:
                return

    async def _leader_or_founders(self) -> tuple[Founder, ClusterInfo] | Mapping[int, int]:
        while True:
            peers = await self._ask_all()
            if founders := peers.recorded_founders(self._incarnation):
                return founders
            if len(peers.leaders) == 1:
                return peers.leaders.popitem()
            objection = self._objection()
            if not objection and (founders := peers.new_founders(self._incarnation)):
                return founders
            if not objection or not peers.are_all_empty:
                await self._wait(auto_advice.no_leader(peers, self._config))
            elif objection == _UNCHECKED:  # this takes time, so the peers are then asked again
                self._backups, self._are_backups_unreadable = await _backups_objection(self._config)
                self._backups_valid_until = self._now() + BACKUPS_SECONDS
            elif self._are_backups_unreadable:
                await self._wait(auto_advice.backups_unreadable(objection, self._config))
            else:
                await self._wait(auto_advice.may_not_found(objection, self._config))

    def _objection(self) -> str:
        """Why this node does not bootstrap, even if all members are empty."""
        if not self._may_found:
            return _FORBIDDEN
        is_due = self._config.backup is not None and self._now() >= self._backups_valid_until
        return _UNCHECKED if is_due else self._backups

    async def _answer_empty(self, request: ClusterInfoRequest, _caller: CallPeer) -> ClusterInfo:
        if not request.founder_id:
            raise CallRefused(NO_DATA_CODE, _NO_DATA)
        objection = self._objection()
        if objection and objection == self._backups:  # a stranger gets no path or bucket
            objection = "it has no data, but its --backup-to holds backups or cannot be read"
        return ClusterInfo(
            cluster_id=self._initial.cluster_id if self._may_found else 0,
            member_id=self._initial.own.member_id,
            founding=True,
            incarnation=self._incarnation,
            objection=objection,
        )

    async def _join(self, leader: Founder, info: ClusterInfo) -> Admitted | None:
        """Listen as the new member, so that the leader can find it at its URL, and ask once."""
        own, reason = self._initial.own, ""
        node = Member(id=self._new_id.value, name=own.name, peer_urls=own.urls)
        identity = Identity(info.cluster_id, node.id)
        options = replace(self._options, authorize=self._only_calls)
        async with answering(identity, _refuse, self._config, options, self._new_id) as calls:
            for url in leader.urls:
                try:
                    listed = await ask_address(calls, url, AUTO_JOIN, node, JOIN_SECONDS)
                except (OSError, CallRefused, LogError) as error:
                    reason = str(error) or "no answer"
                else:
                    self._logger.info(
                        LogEvent.AUTO_JOINED,
                        member_id=f"{node.id:x}",
                        cluster_id=f"{info.cluster_id:x}",
                    )
                    return Admitted(info.cluster_id, node.id, listed.members)
            await self._wait(auto_advice.not_admitted(leader.name, reason, self._config))
        return None

    def _only_calls(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        is_call = hello.purpose is Purpose.CALLS
        return self._options.authorize(certificate, hello) if is_call else _JOINING

    async def _ask_all(self) -> PeerAnswers:
        others, own_id = self._initial.others, self._initial.own.member_id
        answers = await asyncio.gather(
            *(self._client.cluster_info(peer.urls, own_id) for peer in others)
        )
        return PeerAnswers(self._initial, dict(zip(others, answers, strict=True)))

    async def _wait(self, reason: KvshimError) -> None:
        """Pause before the next round. Log the reason every minute, and when the advice changes."""
        self.reason = reason
        has_changed = self._logged is not None and self._logged.steps != reason.steps
        if has_changed or self._now() >= self._log_at:
            advice = one_line(reason.steps)
            self._logger.warn(LogEvent.AUTO_WAITING, reason=reason.finding, advice=advice)
            self._logged, self._log_at = reason, self._now() + _LOG_AGAIN_SECONDS
        await asyncio.sleep(self._pause)
        self._pause = min(1.5 * self._pause, _PAUSE_SECONDS_MAX)


async def _refuse(_request: ClusterInfoRequest, _caller: CallPeer) -> ClusterInfo:
    raise CallRefused("joining", _JOINING)


async def _backups_objection(config: Config) -> tuple[str, bool]:
    """The objection, and whether reading failed. There is none only if no backups exist."""
    from kvshim.backup.destination.destinations import redacted_url
    from kvshim.backup.destination.opening import open_destination
    from kvshim.backup.layout.catalog import clusters

    assert config.backup is not None
    shown = redacted_url(config.backup.url)
    try:
        async with asyncio.timeout(BACKUPS_SECONDS):
            found = await clusters(await open_destination(config.backup.url))
    except (KvshimError, OSError) as error:
        return f"{shown} may hold backups, and cannot be read ({str(error) or 'no answer'})", True
    return f"{shown} holds backups" if found else "", False
