"""Finds the other members of a member that has lost its store, and gets a copy from one.

The list of members was in the store. `member.json` has a copy of it, unless 0.3.0 wrote that file.
Addresses also come from `joined.json`, `--initial-cluster`, and members that dial this one. Raft's
own connections are refused, so the member neither votes nor counts as present. Event loop.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

from kvshim.base.errors import StorageError
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.integrity.store_sharing import OtherHistory, compare_logs
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership import member_calls as calls
from kvshim.cluster.membership.detected_address import DetectedAddress
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.peer_addresses import usable
from kvshim.config import Config, Url
from kvshim.config.url import parse_url
from kvshim.logs import Logger
from kvshim.node.startup.cluster_info import NoReceiver, peer_options
from kvshim.node.startup.store_install import LostStore, StoreCopy
from kvshim.node.startup.timing import with_scaled_timeouts
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest, Member
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.store.backend.files import remove_database
from raft.core.messages import InstallSnapshot
from raft.interface import LogError, MemberId
from raft.transport import (
    Announcement,
    CallRefused,
    Formats,
    Hello,
    Identity,
    PeerCertificate,
    PeerTransport,
    Purpose,
    TransportOptions,
)

REPAIRING: Final = "the member is replacing its damaged store"

ASK_AGAIN_SECONDS: Final = 5.0
COPY_SECONDS_MAX: Final = 300.0
"""How long a member may take to copy its store, before it sends the first byte."""

_CALL_FAILURES: Final = (OSError, CallRefused, LogError)


class StorePeers(NoReceiver):
    """The other members as sources of a store, between `start` and `stop`."""

    def __init__(self, lost: LostStore, config: Config, logger: Logger) -> None:
        """Raises `KvshimError`."""
        self._lost = lost
        self.reasons: dict[str, str] = {}
        """By member or address, why it has not provided a copy."""
        self.disputes_log = False
        """Has a member applied entries that this log lacks?"""
        self._urls = {MemberId(each): urls for each, urls in (lost.note.peers or {}).items()}
        self._names: dict[int, str] = {}
        self._rejected: set[MemberId] = set()
        self._sender = 0
        self._arrived: asyncio.Queue[Path] = asyncio.Queue()
        joined = Joined.load(lost.data_dir.path)
        own_urls = lost.note.peer_urls or (joined.peer_urls if joined else ())
        if config.advertise_peer_urls_given:
            own_urls = tuple(map(str, config.initial_advertise_peer_urls))
        detection = DetectedAddress(lost.data_dir.path, config)
        others = [url for urls in self._urls.values() for url in urls]
        if detection.covers(own_urls) and (detected := detection.current(others)) is not None:
            own_urls = (str(detected),)
        self._own = Member(peer_urls=own_urls or map(str, config.listen_peer_urls))
        self._speaks_tls = all(url.startswith("https:") for url in self._own.peer_urls)
        self._hints = [
            str(url) for name, urls in config.initial_cluster if name != config.name for url in urls
        ]
        for peer in joined.members if joined and lost.note.peers is None else ():
            self._add(peer.id, peer.peer_urls)
        self._listen_urls = self._urls_to_bind(config)
        self._options = self._credentials(config, logger)
        options = replace(
            with_scaled_timeouts(self._options, config.election_ms),
            formats=Formats(FORMAT_VERSION),
            authorize=self._authorize,
            announce=lambda: Announcement(own_urls),
        )
        identity = Identity(lost.log.cluster_id, lost.log.member_id)
        self._transport = PeerTransport(identity, self, options=options)
        self._calls = calls.MemberCalls(self._transport, lost.log.member_id, lambda: 0)
        for name in (calls.CLUSTER_INFO.name, calls.STATUS.name):
            self._transport.handle(name, _refuse_call)

    @property
    def has_candidates(self) -> bool:
        """Is a member known that may yet provide a copy?"""
        if self._urls:
            return bool(self._urls.keys() - self._rejected)
        return self.may_be_dialled and bool(self._hints)

    @property
    def may_be_dialled(self) -> bool:
        """Can there be members that this one does not know of?"""
        return self._lost.note.peers is None and bool(self._listen_urls)

    async def start(self) -> None:
        """Listen for the other members. Raises `LogError`."""
        self._transport.bind([(url.host, url.port, url.tls) for url in self._listen_urls])
        self._transport.set_known(self._urls)
        await self._transport.start()

    async def stop(self) -> None:
        """Close all connections."""
        await self._transport.stop()

    async def fetch(self) -> StoreCopy | None:
        """Ask each member once: for the leader's store, or else for one that meets the log."""
        if self._listen_urls:
            await asyncio.gather(*map(self._identify, self._hints))
        members = sorted(self._urls.keys() - self._rejected)
        answers = zip(members, await asyncio.gather(*map(self._survey, members)), strict=True)
        applied = {member: index for member, index in answers if index is not None}
        for member in applied:
            if copy := await self._copy_from(member, as_leader=True):
                return copy
        log = self._lost.log
        for member, index in applied.items():
            if index > log.last_index:
                self.disputes_log = True
                self._failed(member, "it does not lead, and is ahead of this member's log")
            elif not index:
                self._failed(member, "it does not lead, and has no data or runs an older version")
            elif index < log.compacted_index:
                self._failed(member, "it lags behind the start of this member's log")
        for member, index in applied.items():
            is_in_log = max(1, log.compacted_index) <= index <= log.last_index
            if is_in_log and (copy := await self._copy_from(member, as_leader=False)):
                return copy
        return None

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        if message.sender != self._sender:
            remove_database(path)
            raise LogError("this snapshot was not requested")
        self._sender = 0
        self._arrived.put_nowait(path)

    # -- finding members

    def _urls_to_bind(self, config: Config) -> Sequence[Url]:
        """As `Peers.bind`: a sole member opens no port that it does not open when it runs."""
        urls: Sequence[Url] = config.listen_peer_urls
        if not self._urls and self._lost.note.peers is not None:
            return ()
        if not config.peer_urls_given:
            if self._speaks_tls:
                urls = [parse_url(url) for url in usable(self._own.peer_urls, self._own)]
            elif not (self._urls or self._hints):
                return ()
        return [url for url in urls if not url.is_unix]

    def _credentials(self, config: Config, logger: Logger) -> TransportOptions:
        """As `MemberTls.options`, or else by the peer flags."""
        directory = self._lost.data_dir.path
        pki = Pki.of(directory)
        if not pki.exists():
            return peer_options(config, directory, logger)
        contexts = PeerContexts(pki)
        trust = PeerTrust(
            directory,
            self._lost.log.cluster_id,
            lambda: [Member(id=each) for each in self._urls],
            logger,
            removed=(),
        )

        def authorize(certificate: PeerCertificate | None, hello: Hello) -> str | None:
            is_plain = certificate is None and not self._speaks_tls
            return None if is_plain else trust.authorize(certificate, hello)

        return TransportOptions(directory, contexts.server, contexts.client, authorize)

    def _authorize(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        if (reason := self._options.authorize(certificate, hello)) is not None:
            return reason
        self._found(hello.member_id, hello.announcement.urls)
        is_requested = hello.purpose is Purpose.SNAPSHOT and hello.member_id == self._sender
        return None if is_requested or hello.purpose is Purpose.CALLS else REPAIRING

    def _found(self, member: int, urls: Iterable[str]) -> None:
        """Note where a member says it is. A removed one still has a valid certificate."""
        if member in self._urls or self._lost.note.peers is None:
            self._add(member, urls)

    def _add(self, member: int, urls: Iterable[str]) -> None:
        known = self._urls.get(MemberId(member), ())
        new = [url for url in usable(urls, self._own) if url not in known]
        if new and member != self._lost.log.member_id:
            self._urls[MemberId(member)] = (*new, *known)

    async def _identify(self, url: str) -> None:
        self.reasons.pop(url, None)
        if any(url in urls for urls in self._urls.values()):
            return
        try:
            info = await calls.ask_address(
                self._transport, url, calls.CLUSTER_INFO, ClusterInfoRequest(), calls.CALL_SECONDS
            )
        except _CALL_FAILURES as error:
            self.reasons[url] = str(error) or "no answer"
        else:
            self._found(info.member_id, [url])

    async def _survey(self, member: MemberId) -> int | None:
        """A member's applied index, 0 if its version cannot tell; None if it is no source now."""
        self._transport.set_known(self._urls)
        try:
            info = await self._calls.ask(member, calls.CLUSTER_INFO, ClusterInfoRequest())
            for each in info.members.members:
                self._add(each.id, each.peer_urls)
                self._names[each.id] = each.name
            committed = self._lost.committed
            await self._compare(member, committed, committed)
            return await self._compare(member, committed, self._lost.log.last_index)
        except (*_CALL_FAILURES, OtherHistory) as error:
            self._failed(member, error)
            return None

    # -- copying

    async def _compare(self, member: MemberId, committed: int, last: int) -> int:
        log_path = self._lost.data_dir.raft_path
        try:
            return await compare_logs(self._calls, member, log_path, committed, last)
        except CallRefused as refusal:
            if refusal.code != "unknown-method":
                raise
            return 0

    async def _copy_from(self, member: MemberId, *, as_leader: bool) -> StoreCopy | None:
        if member in self._rejected:
            return None
        path, source = None, f"member {self._names.get(member) or format(member, 'x')}"
        try:
            path = await self._receive(member, as_leader=as_leader)
            copy = await asyncio.to_thread(self._lost.verify, path, source, from_leader=as_leader)
            if not as_leader:  # it may have applied more since the survey
                await self._compare(member, copy.snapshot.index, copy.snapshot.index)
            if self.disputes_log and copy.snapshot.membership.voters == {self._lost.log.member_id}:
                raise OtherHistory("it lacks writes that another member has, and so does this log")
        except (*_CALL_FAILURES, OtherHistory, StorageError) as error:
            self._failed(member, error)
            if path is not None:
                remove_database(path)
                with suppress(*_CALL_FAILURES):  # its check continues without further calls
                    await self._calls.ask(member, calls.CHECK_STORE, secrets.token_hex(8))
            return None
        return copy

    async def _receive(self, member: MemberId, *, as_leader: bool) -> Path:
        """Ask until the store arrives: a repeated request shows whether its sender is alive."""
        log, clock = self._lost.log, asyncio.get_running_loop().time
        call = calls.SEND_STORE if as_leader else calls.SHARE_STORE
        request = StoreRequest(log.member_id, log.compacted_index)
        self._sender, self._arrived, active_at = member, asyncio.Queue(), clock()
        try:
            while clock() - active_at < COPY_SECONDS_MAX:
                if self._transport.is_receiving_snapshot():
                    active_at = clock()
                else:
                    await self._calls.ask(member, call, request)
                self._failed(member, "it is sending its store")
                with suppress(TimeoutError):
                    async with asyncio.timeout(ASK_AGAIN_SECONDS):
                        return await self._arrived.get()
        finally:
            self._sender = 0
        raise StorageError("its store did not arrive: see its log, and check both disks for space")

    def _failed(self, member: MemberId, reason: Exception | str) -> None:
        self.reasons[f"member {member:x}"] = str(reason) or "no answer"
        self.disputes_log |= isinstance(reason, OtherHistory)
        if isinstance(reason, OtherHistory | StorageError):  # asking again would not help
            self._rejected.add(member)


async def _refuse_call(_payload: bytes, _caller: object) -> NoReturn:
    raise CallRefused("refused", REPAIRING)
