"""`PeerTransport`: one member's connections to and from the others. Event loop only."""

import asyncio
import ssl
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raft.core.messages import Message
from raft.transport.acceptor import Acceptor, Listener, open_listeners
from raft.transport.calls import Caller, CallServer, Handler
from raft.transport.channels import PeerChannels
from raft.transport.client_forwarding import (
    ClientOfferHandler,
    ForwardedClient,
    ForwardedClientServer,
    offer_client,
)
from raft.transport.connection import FrameConnection
from raft.transport.dialler import Dialler
from raft.transport.failures import ConnectionEnded
from raft.transport.frames import ProtocolError
from raft.transport.handshake import HandshakeRefused
from raft.transport.link_probe import LinkFault
from raft.transport.options import (
    Announcement,
    Identity,
    Purpose,
    Receiver,
    TransportHooks,
    TransportOptions,
)
from raft.transport.runs import Runs
from raft.transport.snapshots_in import SnapshotInbox
from raft.transport.snapshots_out import SnapshotOutbox
from raft.transport.traffic import Timed, Traffic, TrafficByMember
from raft.types import MemberId, SnapshotMeta, Term

_REASONS_REMEMBERED: Final = 256
_REFUSALS_APART_SECONDS: Final = 0.2


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The connections to and from one member; times are the loop's.

    Each side dials for what it has to send, so each direction has a state of its own.
    `connected_since` is when both connections dialled here were up, None while one is down: the
    member answers on them, or they are closed within `dead_seconds`. `heard_since` is the same of
    the two that the member dialled. `failure` says why one dialled here is down. `format_version`
    is what the member's binary announced on the last connection; 0 before the first.
    `recovered_into` is the id of a new cluster that the member was recovered into without this one;
    0 for none. `fault` says what holds up entries on their way to a member that answers.
    `failing_since` is since when all attempts to connect for urgent messages have failed.
    """

    connected_since: float | None
    heard_since: float | None
    failure: str
    dropped: int
    format_version: int
    recovered_into: int = 0
    fault: LinkFault | None = None
    failing_since: float | None = None

    @property
    def connected(self) -> bool:
        """Whether both outgoing connections are up."""
        return self.connected_since is not None


class PeerTransport:
    """Sends and receives messages, snapshots and calls between the members of a cluster."""

    def __init__(
        self,
        identity: Identity,
        receiver: Receiver,
        *,
        options: TransportOptions,
        hooks: TransportHooks | None = None,
    ) -> None:
        self._me = identity
        self._receiver = receiver
        self._hooks = _DeduplicatedHooks(hooks or TransportHooks())
        runs = Runs(options, self._hooks)
        self._traffic = TrafficByMember()
        self._dialler = Dialler(identity, options, self._hooks, runs, traffic=self._traffic)
        self.link_times = self._dialler.links
        self.whereabouts = self._dialler.whereabouts
        self._listeners: list[Listener] = []
        self._peers: dict[MemberId, PeerChannels] = {}
        self._started = False
        self._ending: set[asyncio.Task[None]] = set()
        self._outbox = SnapshotOutbox(self._dialler, self._urls_of)
        self._inbox = SnapshotInbox(
            identity, options, receiver, self._traffic, self._hooks, links=self.link_times
        )
        self._caller = Caller(self._dialler, self._urls_of)
        self._server = CallServer(options)
        self._clients = ClientOfferHandler()
        self._known: dict[MemberId, tuple[str, ...]] = {}
        self._acceptor = Acceptor(
            identity,
            options,
            receiver,
            self._server,
            self._inbox,
            self._clients,
            runs,
            self._hooks,
            self._traffic,
            self.link_times,
            self._suspect_link,
            self.whereabouts,
        )

    def bind(self, addresses: Sequence[tuple[str, int, bool]]) -> list[tuple[str, int]]:
        """Listen on (host, port, TLS?) before anything runs. Returns hosts and real ports.

        Raises `LogError`, and then listens on none of them.
        """
        listeners = open_listeners(addresses, self._dialler.options)
        self._listeners += listeners
        if self._started:
            self._acceptor.start(listeners)
        return [listener.address for listener in listeners]

    async def start(self) -> None:
        """Accept and connect. Raises `LogError` when the directory for snapshots is unusable."""
        await self._inbox.start()
        self._started = True
        self._acceptor.start(self._listeners)
        for channels in self._peers.values():
            channels.start()

    async def stop(self) -> None:
        """Close everything; calls and snapshots that are under way fail."""
        self._started = False
        await self._acceptor.stop_accepting()
        for listener in self._listeners:
            listener.sock.close()
        for member in list(self._peers):
            self._remove(member)
        await self._caller.stop()
        await self._server.stop()
        await self._acceptor.stop()
        await self._inbox.stop()
        await asyncio.gather(*self._ending, return_exceptions=True)

    def set_peers(self, peers: Mapping[MemberId, Sequence[str]]) -> None:
        """Replace the list of all other members and their addresses, in order of preference.

        An invalid address is reported like a member that does not answer: the list comes from the
        log, and no entry of it may end this member.
        """
        for member in self._peers.keys() - peers.keys():
            self._remove(member)
            self._acceptor.drop(member)
        for member, urls in peers.items():
            if member == self._me.member_id:
                continue
            channels = self._peers.get(member)
            if channels is None:
                channels = PeerChannels(member, self._dialler, self._receiver, self._hooks)
                self._peers[member] = channels
                if self._started:
                    channels.start()
            elif channels.urls != tuple(urls):
                self._caller.forget(member)
            channels.set_urls(urls)

    def set_known(self, members: Mapping[MemberId, Sequence[str]]) -> None:
        """Replace the addresses of members that can be called but get no messages."""
        for member, urls in self._known.items():
            if members.get(member) != urls and member not in self._peers:
                self._caller.forget(member)
        for member in self._known.keys() - members.keys() - self._peers.keys():
            self._acceptor.drop(member)
            self._traffic.forget(member)  # front ends come and go, each with a new id
        self._known = {member: tuple(urls) for member, urls in members.items()}

    def announce_again(self) -> None:
        """Connect again to all members: only a new connection carries an announcement."""
        for channels in self._peers.values():
            channels.urgent.reconnect()
        for member in self._known:
            self._caller.forget(member)

    def send(self, messages: Sequence[Message]) -> Sequence[Message]:
        """Send messages to the members that they name, with one write a connection; never waits.

        Returns the messages that were dropped, because they could not be queued: they never left.
        Raises TypeError for an `InstallSnapshot`, which needs `send_snapshot`.
        """
        dropped: list[Message] = []
        for message in messages:
            channels = self._peers.get(message.to)
            if channels is None or not channels.send(message):
                dropped.append(message)
        for channels in self._peers.values():
            channels.flush()
        return dropped

    async def send_snapshot(
        self, to: MemberId, term: Term, snapshot: SnapshotMeta, path: Path
    ) -> None:
        """Send a file as the store of `snapshot`; returns when it has arrived and is durable.

        Raises `OSError` when it has not, and `LogError` when retrying would not help. After
        `TransferInterrupted` the caller may wait for the receiver to restart.
        """
        await self._outbox.send(to, term, snapshot, path)

    async def call(
        self,
        to: MemberId | str,
        method: str,
        payload: bytes,
        timeout: float,  # noqa: ASYNC109
        *,
        tls: ssl.SSLContext | None = None,
    ) -> bytes:
        """Call a member, or the node at an address; `timeout` in seconds.

        `tls` is used for this call to an address instead of the options' client context. Raises
        `CallRefused`, `OSError` (the call may have had its effect; `TimeoutError` is a subclass),
        and `LogError` for an invalid address.
        """
        return await self._caller.call(to, method, payload, timeout, tls)

    async def verify_address(self, member: MemberId, url: str) -> None:
        """Return if this member answers at an address, verified as on any connection to it.

        Raises `OSError` if it does not, and `LogError` for an invalid address.
        """
        await self._dialler.verify(url, member)

    def handle(self, method: str, handler: Handler, *, open_to_non_members: bool = False) -> None:
        """Register the handler of `method`; a handler refuses with `CallRefused`."""
        self._server.handle(method, handler, open_to_non_members=open_to_non_members)

    async def forward_client(self, to: MemberId, client: ForwardedClient) -> asyncio.Transport:
        """Have a member serve a client of this one. Returns the transport for the client's bytes.

        Raises `OSError`, and `LogError` for an invalid address.
        """
        failure: OSError = ConnectionEnded(f"unknown member {to:x}")
        for url in self._urls_of(to):
            try:
                connection, _ = await self._dialler.open(url, to, Purpose.CLIENT)
                return await self._offer(connection, client)
            except OSError as error:
                failure = error
        raise failure

    def serve_clients(self, server: ForwardedClientServer) -> None:
        """Set the server of the clients that other members forward here."""
        self._clients.server = server

    def is_silent(self, member: MemberId) -> bool:
        """Has the member stopped sending, even if its connections are still open? Event loop."""
        return self._acceptor.is_silent(member)

    def status(self) -> dict[MemberId, PeerStatus]:
        """The state of the connections to and from each other member."""
        return {
            member: PeerStatus(
                connected_since=channels.connected_since,
                heard_since=self._acceptor.connected_since(member),
                failure=channels.failure,
                dropped=channels.urgent.dropped + channels.bulk.dropped,
                format_version=min(channels.urgent.format_version, channels.bulk.format_version),
                recovered_into=channels.recovered_into,
                fault=channels.fault,
                failing_since=channels.urgent.failing_since,
            )
            for member, channels in self._peers.items()
        }

    def is_receiving_snapshot(self) -> bool:
        """Is a snapshot arriving from any member?"""
        return any(each.snapshots_in.under_way for each in self.traffic().values())

    def take_storage_failure(self, sender: MemberId) -> str:
        """Why a snapshot from `sender` could not be stored since the last call; empty otherwise."""
        return self._inbox.storage_failures.pop(sender, "")

    def traffic(self) -> Mapping[MemberId, Traffic]:
        """The traffic with each other member; any thread."""
        return self._traffic.all()

    async def connected(self, member: MemberId) -> None:
        """Wait until both connections to a member are up."""
        channels = self._peers[member]
        await channels.urgent.connected.wait()
        await channels.bulk.connected.wait()

    def _suspect_link(self, member: MemberId) -> None:
        """The sender may be unable to tell anybody of its link's fault, so probe from here too."""
        if (channels := self._peers.get(member)) is not None:
            channels.bulk.suspect.set()

    def _urls_of(self, member: MemberId) -> Sequence[str]:
        channels = self._peers.get(member)
        return channels.urls if channels is not None else self._known.get(member, ())

    async def _offer(
        self, connection: FrameConnection, client: ForwardedClient
    ) -> asyncio.Transport:
        try:
            async with asyncio.timeout(self._dialler.options.handshake_seconds):
                return await offer_client(connection, client)
        except BaseException as error:
            connection.abort("the forwarded client was not accepted")
            if isinstance(error, ProtocolError):
                raise HandshakeRefused(str(error)) from None
            raise

    def _remove(self, member: MemberId) -> None:
        self._caller.forget(member)
        for task in self._peers.pop(member).stop():
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)


class _DeduplicatedHooks(TransportHooks):
    """Forwards new events: a reason is repeated for an address only after it had been resolved."""

    def __init__(self, hooks: TransportHooks) -> None:
        self._hooks = hooks
        self._known: OrderedDict[tuple[str, str], str] = OrderedDict()
        self._silent_until = 0.0

    def connected(self, member: MemberId, purpose: Purpose, address: str) -> None:
        self._known.pop(("unreachable", address), None)
        self._hooks.connected(member, purpose, address)

    def disconnected(self, member: MemberId, purpose: Purpose, reason: str) -> None:
        self._hooks.disconnected(member, purpose, reason)

    def unreachable(self, member: MemberId, address: str, reason: str) -> None:
        if self._is_new("unreachable", address, reason):
            self._hooks.unreachable(member, address, reason)

    def refused(self, address: str, reason: str) -> None:
        now = asyncio.get_running_loop().time()
        if now < self._silent_until:  # a refused node may try again as often as it likes
            return
        if self._is_new("refused", address, reason):
            self._silent_until = now + _REFUSALS_APART_SECONDS
            self._hooks.refused(address, reason)

    def announces(self, member: MemberId, announcement: Announcement) -> None:
        self._hooks.announces(member, announcement)

    def runs_twice(self, member: MemberId, first: str, second: str) -> None:
        self._hooks.runs_twice(member, first, second)

    def is_second(self, reason: str) -> None:
        self._hooks.is_second(reason)

    def timed(self, member: MemberId, what: Timed, seconds: float) -> None:
        self._hooks.timed(member, what, seconds)

    def removed(self, reported_by: MemberId) -> None:
        self._hooks.removed(reported_by)

    def _is_new(self, what: str, address: str, reason: str) -> bool:
        key = (what, address)
        if self._known.get(key) == reason:
            return False
        self._known[key] = reason
        self._known.move_to_end(key)
        if len(self._known) > _REASONS_REMEMBERED:
            self._known.popitem(last=False)
        return True
