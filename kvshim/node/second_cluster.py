"""Notices a first node that was started on an empty disk, and so began a second cluster (ADR 0056).

With peer flags, the handshake shows that to both sides. Without them the node has a new CA and no
peer port, so its former members ask at its client port. Anybody could, so that only causes a
warning. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from http import HTTPStatus
from math import inf
from typing import Final
from urllib.parse import urlencode

from kvshim.admin.status import Cause
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.cluster_facts import member_argument
from kvshim.cluster.operator.member_causes import other_cluster, started_empty, stopped_empty
from kvshim.cluster.operator.newest_data import Candidate, Origin, readd_command
from kvshim.cluster.operator.node_setup import NodeSetup
from kvshim.cluster.operator.status import FIRST_INDEX
from kvshim.config.url import Url, parse_url
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.serving.http.routes import HttpRequest, HttpResponse, Routes, error_text, ok_text
from kvshim.store.apply.members import removed_of
from kvshim.store.backend.member_file import FOUNDED, MemberNote, read_member
from raft.interface import MemberId
from raft.transport.resolver import Resolver, connect

PATH: Final = "/kvshim/missing-member"
_IS_SECOND: Final = b"HTTP/1.1 %d " % HTTPStatus.CONFLICT

ASK_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = 2.0
SHOWN_SECONDS: Final = 30.0

NEW_SECONDS: Final = 600.0
"""An older cluster may be in use, so a forgotten member that returns must not stop it."""


class SecondCluster:
    """Both sides. `concede` makes this node stop serving."""

    def __init__(
        self, context: MemberContext, peers: Peers, concede: Callable[[int, str], None]
    ) -> None:
        """Raises `StartupError`."""
        self._context, self._registry = context, context.registry
        self._peers = peers
        self._concede = concede
        self._now = asyncio.get_running_loop().time
        note = read_member(context.data_dir) or MemberNote()
        self._began_empty = note.began == FOUNDED
        is_first_run = max(note.commit_index, context.store.applied_index) <= FIRST_INDEX
        self._new_until = self._now() + NEW_SECONDS if is_first_run else -inf
        self._shown_until: dict[int, float] = {}
        """By the listed member that is in the wrong cluster, which may be this one."""
        self._resolver = Resolver()
        self._members_changed = asyncio.Event()
        context.registry.listeners.append(lambda _: self._members_changed.set())
        peers.founding_listeners.append(self._on_other_founding)

    def routes(self) -> Routes:
        """For the client port."""
        return {PATH: self._answer}

    def causes(self) -> Iterator[Cause]:
        """For `kvshim status`."""
        context = self._context
        for member in self._registry.members:
            if member.id == self._registry.own_id:
                yield from self._own_causes(member)
            elif self._is_shown(member.id) and member.id not in self._peers.reached():
                replacement = self._replacement(member) if context.leadership.has_leader else ""
                yield other_cluster(member.name or f"{member.id:x}", member.id, replacement)

    async def run(self) -> None:
        """Ask the unreachable members whether they have begun another cluster, until cancelled."""
        while True:
            while self._context.config.datastore_endpoint or not self._others():
                self._members_changed.clear()
                await self._members_changed.wait()
            await next_tick(ASK_SECONDS)
            links = self._peers.transport.status()
            for member in self._others():
                link = links.get(MemberId(member.id))
                if link is not None and not link.connected and await self._ask(member):
                    self._show(member.id)

    # -- the old cluster's side

    def _others(self) -> list[Member]:
        own_id = self._registry.own_id
        return [m for m in self._registry.members if m.id != own_id]

    async def _ask(self, member: Member) -> bool:
        """Does a node with this name say that it has begun another cluster?"""
        loop = asyncio.get_running_loop()
        query = urlencode({"cluster": f"{self._context.cluster_id:x}", "name": member.name})
        with suppress(OSError, ValueError):
            if (url := plain_client_url(member)) is not None:
                request = f"GET {PATH}?{query} HTTP/1.1\r\nHost: {url.address}\r\n\r\n"
                async with asyncio.timeout(ANSWER_SECONDS):
                    with await connect(self._resolver, url.host, url.port, ANSWER_SECONDS) as sock:
                        await loop.sock_sendall(sock, request.encode())
                        return (await loop.sock_recv(sock, 1024)).startswith(_IS_SECOND)
        return False

    # -- the empty node's side

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        is_other = request.first("cluster") not in ("", f"{self._context.cluster_id:x}")
        if (
            is_other
            and request.first("name") == own_name(self._context)
            and self._is_lone_founder()
        ):
            self._show(self._registry.own_id)
            return error_text(HTTPStatus.CONFLICT.value, "this node has begun another cluster")
        return ok_text("ok\n")

    def _own_causes(self, own: Member) -> Iterator[Cause]:
        context = self._context
        fork = context.log.status().fork
        has_stopped = fork is not None and fork.conceded
        if (has_stopped or self._is_shown(own.id)) and self._is_lone_founder():
            cause = started_empty(own_name(context), own.id, self._replacement(own))
            if has_stopped:
                here = NodeSetup.of(context.config).machine(context.data_dir)
                recovery = Candidate(Origin.THIS_NODE, "", None, here).step(accepts_loss=True)
                cause = stopped_empty(cause, recovery)
            yield cause

    def _is_lone_founder(self) -> bool:
        """Did this node begin without data, and has it never had another member?"""
        if not self._began_empty or len(self._registry.members) != 1:
            return False
        with suppress(KvshimError), self._context.store.read_meta() as view:
            return not removed_of(view)
        return False

    def _verifies_peers(self) -> bool:
        config = self._context.config
        has_ca = config.peer_tls.trusted_ca_file is not None
        return has_ca and all(url.tls for url in config.listen_peer_urls)

    # -- both

    def _on_other_founding(self, member_id: int) -> None:
        if any(member.id == member_id for member in self._registry.members):
            self._show(member_id)
        elif member_id and self._is_lone_founder():
            self._show(self._registry.own_id)
            if self._verifies_peers() and self._now() < self._new_until:
                self._concede(
                    member_id,
                    f"member {member_id:x} has data from an earlier start of this cluster: this"
                    " member was started on an empty data directory, and has stopped serving",
                )

    def _show(self, member_id: int) -> None:
        if not self._is_shown(member_id):
            self._context.logger.error(LogEvent.SECOND_CLUSTER, member_id=f"{member_id:x}")
        self._shown_until[member_id] = self._now() + SHOWN_SECONDS

    def _is_shown(self, member_id: int) -> bool:
        return self._now() < self._shown_until.get(member_id, -inf)

    def _replacement(self, member: Member) -> str:
        name = member.name or f"{member.id:x}"
        if Pki.of(self._context.data_dir).exists():
            command = f"kvshim add-node --replace {member_argument(member.name, member.id)}"
            then = f"run the printed command on {name}"
        else:
            command = readd_command(member.id, name, member.peer_urls)
            then = f"start {name} with the printed settings"
        return f"move its new data directory aside, run `{command}` on another voter, and {then}"


def plain_client_url(member: Member) -> Url | None:
    """Where this machine reaches the member's client port without TLS. Raises `ValueError`."""
    is_here = all(parse_url(url).is_local for url in member.peer_urls)
    for url in map(parse_url, member.client_urls):
        if not url.tls and not url.is_unix and (is_here or not url.is_local):
            return url
    return None
