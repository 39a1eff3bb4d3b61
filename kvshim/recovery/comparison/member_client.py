"""Calls the members for a process that takes no part in Raft. Event loop.

An outsider has no id, and gets only the answers that anybody gets. A member's client uses that
member's id, so only the process that has locked the member's directory may create one.
"""

import ssl
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, Self

from kvshim.advice.node_setup import NodeSetup
from kvshim.base.errors import KvshimError, StartupError
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership.member_calls import (
    CLUSTER_INFO,
    AddressCalls,
    MemberCalls,
    ask_address,
)
from kvshim.cluster.membership.timing import with_scaled_timeouts
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest, Member
from kvshim.pki.files import Pki
from kvshim.pki.served import ServedCertificates
from kvshim.pki.tls_contexts import PeerContexts, probe_context, survey_context, trust_file
from kvshim.serving.transport.tls.peers import peer_credentials
from raft.core.messages import InstallSnapshot, Message
from raft.interface import LogError, MemberId
from raft.system_cas import trust_system
from raft.transport import (
    CallRefused,
    Formats,
    Identity,
    PeerTransport,
    TransportHooks,
    TransportOptions,
)

INFO_SECONDS: Final = 5.0
_FORMATS: Final = Formats(FORMAT_VERSION)


class NoReceiver:
    """Ignores Raft's messages, for a transport that carries only calls."""

    def received(self, messages: Sequence[Message]) -> None: ...
    def unreachable(self, member: MemberId) -> None: ...
    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None: ...


class OutsiderClient:
    """Calls by address. It cannot listen, or call a member by its id."""

    def __init__(self, options: TransportOptions) -> None:
        options = replace(options, formats=_FORMATS)
        self._transport = PeerTransport(Identity(0, 0), NoReceiver(), options=options)
        self.calls: AddressCalls = self._transport

    async def cluster_info(self, urls: Iterable[str], founder_id: int = 0) -> ClusterInfo | str:
        """Try these addresses in order. Returns the first answer, or why each of them failed.

        Raises `StartupError` for an address that is invalid.
        """
        question = ClusterInfoRequest(founder_id=founder_id)
        reasons: list[str] = []
        for url in urls:
            try:
                return await ask_address(self.calls, url, CLUSTER_INFO, question, INFO_SECONDS)
            except (OSError, CallRefused) as error:
                reasons.append(f"{url}: {str(error) or 'no answer'}")
            except LogError as error:
                raise StartupError(str(error)) from error
        return "; ".join(reasons)

    async def aclose(self) -> None:
        """Close all connections; calls in progress fail."""
        await self._transport.stop()


class MemberClient:
    """Calls with a member's id. It listens only if its user binds and starts `transport`."""

    def __init__(
        self,
        identity: Identity,
        options: TransportOptions,
        receiver: NoReceiver | None = None,
        hooks: TransportHooks | None = None,
    ) -> None:
        assert identity.member_id, "a process without an id is an outsider"
        options, receiver = replace(options, formats=_FORMATS), receiver or NoReceiver()
        self.transport = PeerTransport(identity, receiver, options=options, hooks=hooks)
        self.calls = MemberCalls(self.transport, identity.member_id, lambda: 0)

    @classmethod
    def for_stopped_node(cls, directory: Path, own: Identity, others: Sequence[Member]) -> Self:
        """Verify `others` as the node does. Without usable certificates, they count as silent."""
        setup, pki = NodeSetup.recorded(directory), Pki.of(directory)
        if pki.exists() and not setup.peer_cert_file:
            try:
                trust = PeerTrust(directory, own.cluster_id, lambda: others, None, removed=())
                options = TransportOptions(
                    directory, None, PeerContexts(pki).client, trust.authorize
                )
            except KvshimError:
                options = TransportOptions(directory)
            return cls(own, options)
        options = recorded_options(directory, setup)
        if (tls := options.client_tls) is not None and setup.peer_cert_file:
            tls.check_hostname = True
            if not setup.peer_ca_file:
                trust_system(tls)
        return cls(own, options)


def peer_options(
    config: Config, directory: Path, logger: Logger, served: ServedCertificates | None = None
) -> TransportOptions:
    """Return the transport options that the peer flags ask for. Raises `StartupError`."""

    def warn(reason: str) -> None:
        logger.warn(LogEvent.PEER_CERTIFICATE_KEPT, reason=reason)

    hosts = [url.host for url in config.listen_peer_urls]
    credentials = peer_credentials(config.peer_tls, directory, hosts, warn, served)
    if credentials is None:
        return TransportOptions(directory, formats=_FORMATS)
    server, client, authorize = credentials.server, credentials.client, credentials.authorize
    return TransportOptions(directory, server, client, authorize, formats=_FORMATS)


def options_by_flags(config: Config, directory: Path, logger: Logger) -> TransportOptions:
    """Return `peer_options`, with timeouts that follow --election-timeout."""
    return with_scaled_timeouts(peer_options(config, directory, logger), config.election_ms)


def recorded_options(directory: Path, setup: NodeSetup) -> TransportOptions:
    """Trust what a stopped node trusts. The options have no TLS if its files cannot be read."""
    pki = Pki.of(directory)
    try:
        if pki.exists() and not setup.peer_cert_file:
            tls = survey_context(pki.ca_certificate())
        else:
            tls = probe_context()  # as with --peer-auto-tls
            if setup.peer_ca_file:
                tls.verify_mode = ssl.CERT_REQUIRED
                trust_file(tls, setup.peer_ca_file)
            if setup.peer_cert_file:
                tls.load_cert_chain(setup.peer_cert_file, setup.peer_key_file, password="")
    except OSError, KvshimError:
        return TransportOptions(directory)
    return TransportOptions(directory, client_tls=tls)
