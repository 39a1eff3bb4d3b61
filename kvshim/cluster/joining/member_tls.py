"""TLS between members by the cluster's own CA, which the first member creates. Event loop.

Members use mutual TLS once this member has an https:// peer address. Before that, and in clusters
formed by flags, the `--peer-*` flags decide.
"""

import time
from collections.abc import Sequence
from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.cluster.joining.admission import hosts_of
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership.context import MemberContext
from kvshim.config.url import Url, parse_url
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.store.apply.members import removed_of
from raft.transport import Hello, PeerCertificate, TransportOptions


class MemberTls:
    """The TLS contexts of this member; `contexts` and `trust` are None without a CA."""

    def __init__(self, context: MemberContext) -> None:
        """Create the CA if this is the only member. Raises `PkiError`, `StartupError`."""
        self._data_dir, self._registry = context.data_dir, context.registry
        self.pki = Pki.of(context.data_dir)
        config, own = context.config, context.registry.own
        is_alone = own is not None and len(context.registry.members) == 1
        wants_ca = not (config.peers_by_flags or config.datastore_endpoint)
        if not self.pki.exists() and own is not None and is_alone and wants_ca:
            advertised = (url.host for url in config.advertise_client_urls if not url.is_unix)
            hosts = [*hosts_of(own), *advertised]
            self.pki.found(context.cluster_id, own.id, hosts, time.time())
        self.contexts: PeerContexts | None = None
        self.trust: PeerTrust | None = None
        if self.pki.exists():
            self.pki.check_ca()
            self.contexts = PeerContexts(self.pki)
            self.trust = _trust(context)
        elif (
            self._speaks_tls()
            and len(context.registry.members) > 1
            and not config.peer_tls.available
        ):
            raise StartupError(no_certificate(context.data_dir))

    def options(self) -> TransportOptions | None:
        """The options of the transport between members; None if the flags decide them."""
        if self.contexts is None:
            return None
        return TransportOptions(
            self._data_dir,
            server_tls=self.contexts.server,
            client_tls=self.contexts.client,
            authorize=self._authorize,
        )

    def listen_urls(self) -> Sequence[Url]:
        """The URLs on which this member listens for others, unless flags decide them."""
        own = self._registry.own
        return [parse_url(url) for url in own.peer_urls] if own and self._speaks_tls() else []

    def _authorize(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        if certificate is None and not self._speaks_tls():
            return None
        assert self.trust is not None
        return self.trust.authorize(certificate, hello)

    def _speaks_tls(self) -> bool:
        own = self._registry.own
        if own is None:
            return True  # it has joined; its own entry arrives with the first snapshot
        return all(url.startswith("https:") for url in own.peer_urls)


def _trust(context: MemberContext) -> PeerTrust:
    with context.store.read() as view:
        removed = removed_of(view)
    return PeerTrust(
        context.data_dir,
        context.cluster_id,
        lambda: context.registry.members,
        context.logger,
        removed=removed,
    )


def no_certificate(data_dir: Path) -> str:
    """The error of a member that has lost its certificate, in a cluster with a CA."""
    return (
        f"this member's certificate, {data_dir / 'pki' / 'node.pem'}, is missing: put it back, or "
        "run `kvshim add-node --renew NAME` on a voter and run the printed command on this node"
    )
