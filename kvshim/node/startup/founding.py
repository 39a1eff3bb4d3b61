"""Bootstraps a cluster of several members, waiting until all of them are present.

Otherwise two of three members that lost their disks could elect each other on an empty log. Each
initial member answers calls at its peer address, and asks all others. It may vote once each of them
has recently answered that it is new as well, or once one has bootstrapped with this incarnation of
the member. `kvshim.node.startup.initial_members` evaluates the answers. Event loop.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import StartupError
from kvshim.cluster.membership.member_calls import CLUSTER_INFO, answer_caller
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.node.startup.initial_members import Founder, InitialMembers, Verdict, evaluate_answer
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest
from kvshim.recovery.comparison.cluster_info import FOUNDING_CODE
from kvshim.recovery.comparison.member_client import MemberClient, OutsiderClient, options_by_flags
from kvshim.serving.http.waiting import admin_socket, health_pages
from kvshim.store.backend.member_file import MemberNote, change_member
from raft.interface import LogError
from raft.transport import (
    CallPeer,
    CallRefused,
    Hello,
    Identity,
    PeerCertificate,
    PeerTransport,
    TransportHooks,
    TransportOptions,
)

FRESH_SECONDS: Final = 5.0
"""How long an answer is valid. After that, its sender may have restarted with its old disk."""

_ASK_AGAIN_SECONDS: Final = 1.0
_RETRY_SECONDS_MIN: Final = 0.05
_RETRY_SECONDS_MAX: Final = 1.0
_QUIET_SECONDS: Final = 2.0
_LOG_AGAIN_SECONDS: Final = 60.0
_LINGER_SECONDS: Final = 0.5
_NOT_YET: Final = (
    "this member is still bootstrapping: it is waiting for all members of --initial-cluster"
)


async def wait_for_all(
    initial: InitialMembers, config: Config, directory: Path, logger: Logger
) -> Mapping[int, int]:
    """Wait until this member may bootstrap; returns the known incarnations, by member id.

    Raises `StartupError` if another member knows this one already, or runs in another cluster.
    """
    incarnation = own_incarnation(directory)
    if not initial.others:
        return {initial.own.member_id: incarnation}
    options = options_by_flags(config, directory, logger)
    client = OutsiderClient(options)
    founding = _Founding(
        initial, incarnation, client, config=config, directory=directory, logger=logger
    )
    identity = Identity(initial.cluster_id, initial.own.member_id)
    refusing = replace(options, authorize=_not_yet)
    async with aclosing(client), answering(identity, founding.answer, config, refusing):
        return await founding.complete()


def own_incarnation(directory: Path) -> int:
    """The incarnation of this disk, which the first call chooses and stores."""
    return change_member(directory, _with_incarnation).incarnation


def _with_incarnation(note: MemberNote) -> MemberNote:
    return note if note.incarnation else replace(note, incarnation=secrets.randbits(64) or 1)


@asynccontextmanager
async def answering(
    identity: Identity,
    answer: Callable[[ClusterInfoRequest, CallPeer], Awaitable[ClusterInfo]],
    config: Config,
    options: TransportOptions,
    hooks: TransportHooks | None = None,
) -> AsyncIterator[PeerTransport]:
    """Answer calls at the peer addresses while the block runs. Raises `StartupError`."""
    transport = MemberClient(identity, options, hooks=hooks).transport
    answer_caller(transport, CLUSTER_INFO, answer)
    try:
        transport.bind([(url.host, url.port, url.tls) for url in config.listen_peer_urls])
        await transport.start()
    except LogError as error:
        raise StartupError(str(error)) from error
    try:
        yield transport
    finally:
        await transport.stop()


def _not_yet(_certificate: PeerCertificate | None, _hello: Hello) -> str:
    """Refuse all connections except those for calls, until this member has bootstrapped."""
    return _NOT_YET


class _Other:
    """Another initial member, and its last answers."""

    def __init__(self, founder: Founder) -> None:
        self.founder = founder
        self.objection = "not contacted yet"
        self.agreed: Verdict | None = None
        self.agreed_at = 0.0
        self.asked = asyncio.Event()
        """Set once it has asked this member."""
        self.first_call = asyncio.Event()
        """Set at its first call, so that this member queries it immediately."""


class _Founding:
    """Polls the other initial members until this one may bootstrap."""

    def __init__(
        self,
        initial: InitialMembers,
        incarnation: int,
        client: OutsiderClient,
        *,
        config: Config,
        directory: Path,
        logger: Logger,
    ) -> None:
        self.initial = initial
        self._incarnation = incarnation
        self._client = client
        self._config = config
        self._directory = directory
        self._logger = logger
        loop = asyncio.get_running_loop()
        self._clock = loop.time
        self._others = {other.member_id: _Other(other) for other in initial.others}
        self._outcome: asyncio.Future[Mapping[int, int]] = loop.create_future()

    async def complete(self) -> Mapping[int, int]:
        """Ask until all agree; returns the known incarnations. Raises `StartupError`."""
        tasks = [asyncio.create_task(self._keep_asking(other)) for other in self._others.values()]
        try:
            founders = await self._wait_for_outcome()
        finally:
            await cancel_and_wait(*tasks)
        await self._answer_remaining()
        return founders

    async def answer(self, request: ClusterInfoRequest, _caller: CallPeer) -> ClusterInfo:
        """Answer the other initial members; a joining node finds no cluster here."""
        if not request.founder_id:
            raise CallRefused(FOUNDING_CODE, _NOT_YET)
        other = self._others.get(request.founder_id)
        if other is not None and not other.asked.is_set():
            other.asked.set()
            other.first_call.set()
        return ClusterInfo(
            cluster_id=self.initial.cluster_id,
            member_id=self.initial.own.member_id,
            founding=True,
            incarnation=self._incarnation,
        )

    async def _wait_for_outcome(self) -> Mapping[int, int]:
        """Wait for the outcome. After a short time, log and report the missing members."""
        await asyncio.wait([self._outcome], timeout=_QUIET_SECONDS)
        if not self._outcome.done():
            async with (
                health_pages(self._config, self._directory, self._logger),
                admin_socket(self._directory, self._missing, self._logger),
            ):
                while not self._outcome.done():
                    self._logger.warn(LogEvent.WAITING_FOR_MEMBERS, members=self._missing())
                    await asyncio.wait([self._outcome], timeout=_LOG_AGAIN_SECONDS)
        return self._outcome.result()

    def _missing(self) -> dict[str, str]:
        return {
            str(other.founder): other.objection
            for other in self._others.values()
            if not self._agrees(other)
        }

    async def _keep_asking(self, other: _Other) -> None:
        """Poll one member until the cluster can bootstrap; immediately after its first call."""
        pause = _RETRY_SECONDS_MIN
        while not self._outcome.done():
            other.first_call.clear()
            try:
                verdict = await self._ask(other.founder)
            except Exception as error:  # any error prevents the bootstrap
                if not self._outcome.done():
                    self._outcome.set_exception(error)
                return
            if verdict.objection:
                other.objection = verdict.objection
                with suppress(TimeoutError):
                    await asyncio.wait_for(other.first_call.wait(), pause)
                pause = min(1.5 * pause, _RETRY_SECONDS_MAX)
            else:
                other.agreed, other.agreed_at = verdict, self._clock()
                self._begin_if_all_agree(verdict)
                pause = _RETRY_SECONDS_MIN
                await asyncio.sleep(_ASK_AGAIN_SECONDS)

    async def _ask(self, other: Founder) -> Verdict:
        """Ask, and evaluate the answer. Raises `StartupError` if this member must not bootstrap."""
        info = await self._client.cluster_info(other.urls, self.initial.own.member_id)
        if isinstance(info, str):
            return Verdict(info)
        return evaluate_answer(info, self.initial, other, self._incarnation, self._config.data_dir)

    def _begin_if_all_agree(self, newest: Verdict) -> None:
        """Bootstrap if all agree, or if one has bootstrapped with this member after asking all."""
        founders = newest.founders
        if founders is None and all(map(self._agrees, self._others.values())):
            founders = {self.initial.own.member_id: self._incarnation}
            for member, other in self._others.items():
                if other.agreed is not None and other.agreed.incarnation:
                    founders[member] = other.agreed.incarnation
        if founders is not None and not self._outcome.done():
            self._outcome.set_result(founders)

    def _agrees(self, other: _Other) -> bool:
        return other.agreed is not None and self._clock() - other.agreed_at < FRESH_SECONDS

    async def _answer_remaining(self) -> None:
        """Let waiting members ask once more, before this one stops answering in order to start."""
        waiting = [
            other.asked.wait()
            for other in self._others.values()
            if other.agreed and other.agreed.waits
        ]
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*waiting), _LINGER_SECONDS)
