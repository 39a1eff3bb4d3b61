"""Finds the other members of a member that has lost its store, and gets a copy from one.

The list of members was in the store. `member.json` has a copy of it, unless 0.3.0 wrote that file.
Addresses also come from `joined.json`, `--initial-cluster`, and members that dial this one. Raft's
own connections are refused, so the member neither votes nor counts as present. Event loop.
"""

import asyncio
import secrets
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

from kvshim.base.errors import StorageError
from kvshim.base.text import name_or_id
from kvshim.cluster.integrity.store_search import StoreSearch
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership import member_calls as calls
from kvshim.cluster.membership.detected_address import DetectedAddress
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.peer_addresses import usable
from kvshim.cluster.membership.timing import with_scaled_timeouts
from kvshim.config.model import Config
from kvshim.config.url import Url, parse_url
from kvshim.logs import Logger
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest, Member
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.recovery.comparison.member_client import MemberClient, NoReceiver, peer_options
from kvshim.recovery.repairs.store_install import LostStore, StoreCopy
from kvshim.store.backend.files import remove_database
from raft.core.messages import InstallSnapshot
from raft.interface import LogError, MemberId
from raft.transport import (
    Announcement,
    CallRefused,
    Hello,
    Identity,
    PeerCertificate,
    Purpose,
    TransportOptions,
)

REPAIRING: Final = "the member is replacing its damaged store"

STORE_BYTES_MIN: Final = 240 << 20
"""A copy is expected to be this large, if the damaged store is missing or truncated."""

_CALL_FAILURES: Final = (OSError, CallRefused, LogError)


class StorePeers(StoreSearch[StoreCopy], NoReceiver):
    """Offers the other members as sources of a store, between `start` and `stop`."""

    def __init__(self, lost: LostStore, config: Config, logger: Logger) -> None:
        """Raises `KvshimError`."""
        self._lost, recorded = lost, lost.member_file
        self._urls = {MemberId(member): urls for member, urls in (recorded.peers or {}).items()}
        self._names: dict[int, str] = {}
        self._sender = 0
        self._arrived: asyncio.Queue[Path] = asyncio.Queue()
        joined = Joined.load(lost.data_dir.path)
        own_urls = recorded.peer_urls or (joined.peer_urls if joined else ())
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
        if joined is not None and recorded.peers is None:
            for peer in joined.members:
                self._add(peer.id, peer.peer_urls)
        self._listen_urls = self._urls_to_bind(config)
        self._options = self._credentials(config, logger)
        options = replace(
            with_scaled_timeouts(self._options, config.election_ms),
            authorize=self._authorize,
            announce=lambda: Announcement(own_urls),
        )
        client = MemberClient(Identity(lost.log.cluster_id, lost.log.member_id), options, self)
        log_path = lost.data_dir.raft_path
        super().__init__(client.calls, client.transport, log_path, _expected_bytes(lost))
        for name in (calls.CLUSTER_INFO.name, calls.STATUS.name):
            self._transport.handle(name, _refuse_call)

    @property
    def has_candidates(self) -> bool:
        if self._urls:
            return bool(self._urls.keys() - self._rejected)
        return self.may_be_dialled and bool(self._hints)

    @property
    def may_be_dialled(self) -> bool:
        """There may be members that this one does not know of."""
        return self._lost.member_file.peers is None and bool(self._listen_urls)

    async def start(self) -> None:
        """Listen for the other members. Raises `LogError`."""
        self._transport.bind([(url.host, url.port, url.tls) for url in self._listen_urls])
        self._transport.set_known(self._urls)
        await self._transport.start()

    async def stop(self) -> None:
        """Close all connections."""
        await self._transport.stop()

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        if message.sender != self._sender:
            remove_database(path)
            raise LogError("this snapshot was not requested")
        self._sender = 0
        self._arrived.put_nowait(path)

    # -- finding members

    def _urls_to_bind(self, config: Config) -> Sequence[Url]:
        """Choose where to listen. As in `Peers.bind`, a sole member opens no additional ports."""
        urls: Sequence[Url] = config.listen_peer_urls
        is_sole_member = not self._urls and self._lost.member_file.peers is not None
        if is_sole_member:
            return ()
        if not config.peer_urls_given:
            if self._speaks_tls:
                urls = [parse_url(url) for url in usable(self._own.peer_urls, self._own)]
            elif not (self._urls or self._hints):
                return ()
        return [url for url in urls if not url.is_unix]

    def _credentials(self, config: Config, logger: Logger) -> TransportOptions:
        """Take TLS from the cluster's CA, as `MemberTls.options` does, or from the flags."""
        directory = self._lost.data_dir.path
        pki = Pki.of(directory)
        if not pki.exists():
            return peer_options(config, directory, logger)
        contexts = PeerContexts(pki)
        trust = PeerTrust(
            directory,
            self._lost.log.cluster_id,
            lambda: [Member(id=member) for member in self._urls],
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
        """Record where a member says it is. A removed one still has a valid certificate."""
        if member in self._urls or self._lost.member_file.peers is None:
            self._add(member, urls)

    def _add(self, member: int, urls: Iterable[str]) -> None:
        known = self._urls.get(MemberId(member), ())
        new = [url for url in usable(urls, self._own) if url not in known]
        if new and member != self._lost.log.member_id:
            self._urls[MemberId(member)] = (*new, *known)

    async def _identify(self, url: str) -> None:
        self._reasons.pop(url, None)
        if any(url in urls for urls in self._urls.values()):
            return
        try:
            info = await calls.ask_address(
                self._transport, url, calls.CLUSTER_INFO, ClusterInfoRequest(), calls.CALL_SECONDS
            )
        except _CALL_FAILURES as error:
            self._reasons[url] = str(error) or "no answer"
        else:
            self._found(info.member_id, [url])

    # -- `StoreSearch`

    async def _members(self) -> AbstractSet[int]:
        if self._listen_urls:
            await asyncio.gather(*map(self._identify, self._hints))
        return self._urls.keys()

    def _name_of(self, member: int) -> str:
        return f"member {name_or_id(self._names.get(member), member)}"

    def _log_bounds(self) -> tuple[int, int]:
        return self._lost.log.compacted_index, self._lost.log.last_index

    async def _survey(self, member: int) -> int:
        self._transport.set_known(self._urls)
        info = await self._calls.ask(member, calls.CLUSTER_INFO, ClusterInfoRequest())
        for listed in info.members.members:
            self._add(listed.id, listed.peer_urls)
            self._names[listed.id] = listed.name
        committed = self._lost.committed
        await self._compare(member, committed, committed)
        return await self._compare(member, committed, self._lost.log.last_index)

    async def _copy_from(self, member: int, *, as_leader: bool) -> StoreCopy:
        lost, source = self._lost, self._name_of(member)
        request = StoreRequest(lost.log.member_id, lost.log.compacted_index)
        self._sender, self._arrived = member, asyncio.Queue()
        try:
            path = await self._receive(member, request, self._arrived.get(), as_leader=as_leader)
        finally:
            self._sender = 0
        try:
            copy = await asyncio.to_thread(lost.verify, path, source, from_leader=as_leader)
            if not as_leader:  # it may have applied more since the survey
                await self._compare(member, copy.snapshot.index, copy.snapshot.index)
            if copy.snapshot.membership.voters == {lost.log.member_id}:
                self._require_whole_log()
        except Exception as error:
            remove_database(path)
            if isinstance(error, StorageError):
                with suppress(*_CALL_FAILURES):  # its check continues without further calls
                    await self._calls.ask(member, calls.CHECK_STORE, secrets.token_hex(8))
            raise
        return copy


def _expected_bytes(lost: LostStore) -> int:
    with suppress(OSError):
        damaged = lost.data_dir.generation_path(lost.log.generation)
        return max(STORE_BYTES_MIN, damaged.stat().st_size)
    return STORE_BYTES_MIN


async def _refuse_call(_payload: bytes, _caller: object) -> NoReturn:
    raise CallRefused("refused", REPAIRING)
