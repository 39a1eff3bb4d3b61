"""Admits joining nodes, and renews this member's certificate. Event loop.

A cluster that started with one node has its own CA, and admits nodes by tokens. A cluster that was
formed by flags has no CA, and admits those with `--initial-cluster-state=auto`.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace

from kvshim.admin.calls import AdminHandler
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.cluster.joining.admission import Admission
from kvshim.cluster.joining.admission_calls import LoggedCluster
from kvshim.cluster.joining.auto_admission import AutoAdmission
from kvshim.cluster.joining.certificates import CertificateRenewer
from kvshim.cluster.joining.member_tls import MemberTls
from kvshim.cluster.joining.retirement import IntactStores
from kvshim.cluster.joining.setup_calls import SetupCalls
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import SETUP
from kvshim.cluster.membership.own_address import peer_url
from kvshim.cluster.membership.peers import Peers
from kvshim.config.joiner_flags import machine_flags
from kvshim.config.own_host import is_own_host, own_host
from kvshim.config.role_numbers import RoleNumbers
from kvshim.config.url import Url, parse_url
from raft.interface import LogError


class Joining:
    """Admits nodes and renews this member's certificate, if the cluster has its own CA."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        tls: MemberTls,
        *,
        numbers: Callable[[], RoleNumbers | None],
        joiners_flags: Sequence[str],
        intact: IntactStores,
    ) -> None:
        """Also registers the handlers for joining nodes and members.

        `numbers` returns how many voters and standbys the cluster wants. `joiners_flags` are
        appended to the command line for new members.
        """
        self._context = context
        self._peers = peers
        self._renewer: CertificateRenewer | None = None
        self._admission: Admission | None = None
        self._trust = tls.trust
        cluster = LoggedCluster(
            context.cluster_id,
            context.registry,
            context.proposer,
            context.reader,
            calls=peers.calls,
            pki=tls.pki,
            numbers=numbers,
            intact=intact,
        )
        self._auto = AutoAdmission(context, peers, cluster)
        if tls.contexts is None or tls.trust is None:
            return
        self._admission = Admission(
            tls.pki,
            cluster,
            context.logger,
            ranks=tls.trust.ranks,
            open_address=self._open_address,
            is_listening=self._is_listening,
            joiners_flags=joiners_flags,
            machine_flags=machine_flags(context.config),
        )
        self._admission.serve(peers.transport)
        peers.calls.answer_caller(SETUP, SetupCalls(context, tls.trust).answer)
        self._renewer = CertificateRenewer(
            tls.pki,
            tls.contexts,
            cluster,
            peers.transport,
            log=context.logger,
            changed=context.registry.changed,
            serves_clients=context.config.client_tls.uses_cluster_ca,
        )

    async def run(self) -> None:
        """Finish an automatic join, and then renew and record certificates, until cancelled."""
        await self._auto.promote_self()
        if self._renewer is None or self._trust is None:
            await asyncio.Event().wait()
        else:
            await first_of(self._renewer.run(), self._trust.run())

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """The handlers for the operator's calls; empty without a CA."""
        return self._admission.admin_handlers() if self._admission is not None else ()

    def _listed_url(self) -> Url | None:
        own = self._context.registry.own
        urls = map(parse_url, own.peer_urls if own is not None else ())
        return next((url for url in urls if url.tls and not url.is_unix), None)

    def _is_listening(self) -> bool:
        """Can others reach the listed address? The machine may be in another network by now."""
        url = self._listed_url()
        if url is None or self._context.config.peer_urls_given:
            return True
        return url in self._peers.listener.listening and is_own_host(url.host)

    async def _open_address(self, wanted: str) -> None:
        """Listen at an address where the second member of the cluster can reach this one."""
        listed = self._listed_url()
        if listed is not None and self._context.config.peer_urls_given:
            raise KvshimError(
                "this node's peer address is set by --listen-peer-urls: change that flag and "
                "--initial-advertise-peer-urls, then restart the node"
            )
        url = peer_url(wanted or own_host())
        if listed is not None and not wanted:
            url = listed if is_own_host(listed.host) else replace(listed, host=url.host)
        try:
            self._peers.listener.listen([url])
        except LogError as error:
            raise KvshimError(
                f"cannot listen for peers: {error}; pass --address HOST:PORT to use a different "
                "address"
            ) from error
        if wanted or url != listed:
            self._peers.own_address.choose(None if wanted else url)
        registry = self._context.registry
        await registry.update(registry.own_id, [str(url)])
