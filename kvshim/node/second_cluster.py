"""Notices a first node that was started on an empty disk, and so began a second cluster.

With peer flags, the handshake shows that to both sides. Without them the node has a new CA and no
peer port, so its former members ask it (`missing_member`). Anybody could, so that never stops
it. A node whose start has converted etcd's restore is treated alike. Event loop.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.detection import own_machine
from kvshim.advice.etcd_steps import join_others
from kvshim.advice.member_steps import (
    MemberReplacement,
)
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod
from kvshim.base.advice import Step
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.base.shortage import outlast_shortage
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.identity import FIRST_INDEX
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.member_causes import (
    OLD_CLUSTERS_DATA,
    other_cluster,
    started_empty,
    started_restored,
    stopped_empty,
)
from kvshim.cluster.operator.newest_data import Candidate, Origin
from kvshim.logs import LogEvent
from kvshim.node.missing_member import PATH, YES, MemberQuestion, ask
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.serving.http.routes import HttpRequest, HttpResponse, Routes, error_text, ok_text
from kvshim.store.apply.members import removed_of
from kvshim.store.backend.member_file import (
    Began,
    MemberNote,
    change_member,
    read_member,
)
from raft.transport.resolver import Resolver

ASK_SECONDS: Final = 5.0
RECORD_SECONDS: Final = 1.0
SHOWN_SECONDS: Final = 30.0

NEW_SECONDS: Final = 600.0
"""An older cluster may be in use, so a forgotten member that returns must not stop it."""


class SecondCluster:
    """Detects that a first node restarted empty. Runs on that node and on its former members.

    `concede` makes this node stop serving.
    """

    def __init__(
        self, context: MemberContext, peers: Peers, concede: Callable[[int, str], None]
    ) -> None:
        """Raises `StartupError`."""
        self._context, self._registry = context, context.registry
        self._peers = peers
        self._concede = concede
        self._now = asyncio.get_running_loop().time
        note = read_member(context.data_dir) or MemberNote()
        self._was_converted = note.began is Began.IMPORTED and note.converted_at_start
        self._began_unasked = note.began is Began.FOUNDED or self._was_converted
        is_first_run = max(note.commit_index, context.store.applied_index) <= FIRST_INDEX
        self._new_until = self._now() + NEW_SECONDS if is_first_run else -inf
        self._shown_until: dict[int, float] = {}
        """By the listed member that is in the wrong cluster, which may be this one."""
        self._asked_until = self._met_until = -inf
        """The last HTTP probe and the last handshake count until these times."""
        self._others_notify_until = self._others_write_until = -inf
        self._listed = asyncio.Event()
        if note.other_cluster_writes:
            self._others_write_until = self._now() + SHOWN_SECONDS
            self._listed.set()
        self._machine = own_machine(context.data_dir, NodeSetup.of(context.config))
        self._resolver = Resolver()
        peers.founding_listeners.append(self._on_other_founding)

    def routes(self) -> Routes:
        """For the client port."""
        return {PATH: self._answer_request}

    def causes(self) -> Iterator[Cause]:
        """For `kvshim status`."""
        context = self._context
        for member in self._registry.members:
            if member.id == self._registry.own_id:
                yield from self._own_causes(member)
            elif self._is_shown(member.id) and member.id not in self._peers.reached():
                replacement = self._replacement(member) if context.leadership.has_leader else []
                yield other_cluster(name_or_id(member.name, member.id), member.id, replacement)

    def is_sent_by_others(self, cause: Cause) -> bool:
        """Does the old cluster notify of this? Only that side is still there to report the end."""
        if self._has_stopped():  # then it relies on its peers, as any member that is down
            return self._now() < self._met_until
        return cause.code == StatusCode.STARTED_EMPTY and self._now() < self._others_notify_until

    async def run(self) -> None:
        """Ask the unreachable members, and record who asks for this one, until cancelled."""
        await first_of(self._keep_asking(), self._keep_recording())

    # -- the old cluster's side

    async def _keep_asking(self) -> None:
        while True:
            while self._context.config.datastore_endpoint or not self._others():
                await self._registry.changed()
            await next_tick(ASK_SECONDS)
            links = self._peers.transport.status().items()
            unreachable = {int(member) for member, link in links if not link.connected}
            await asyncio.gather(*(self._ask(m) for m in self._others() if m.id in unreachable))

    def _others(self) -> list[Member]:
        own_id = self._registry.own_id
        return [m for m in self._registry.members if m.id != own_id]

    async def _ask(self, member: Member) -> None:
        context, notify = self._context, self._context.config.notify
        question = MemberQuestion(
            f"{context.cluster_id:x}",
            member.name,
            has_leader=context.leadership.has_leader,
            notifies=notify is not None and notify.file is not None,
        )
        if await ask(self._resolver, member, question):
            self._show(member.id)

    # -- the empty node's side

    async def _answer_request(self, request: HttpRequest) -> HttpResponse:
        if self._answer(MemberQuestion.of(request)):
            return error_text(YES.value, "this node has begun another cluster")
        return ok_text("ok\n")

    def _answer(self, question: MemberQuestion) -> bool:
        is_other = question.cluster not in ("", f"{self._context.cluster_id:x}")
        if not is_other and not self._is_shown(self._registry.own_id):
            return False  # equal peer flags give equal ids, and only the handshake can tell
        if question.name != own_name(self._context) or not self._is_lone_founder():
            return False
        self._asked_until = self._now() + SHOWN_SECONDS
        if question.notifies:
            self._others_notify_until = self._asked_until
        self._note_listing(may_write=question.has_leader)
        return True

    def _note_listing(self, *, may_write: bool) -> None:
        self._show(self._registry.own_id)
        if may_write:
            self._others_write_until = self._now() + SHOWN_SECONDS
        self._listed.set()

    async def _keep_recording(self) -> None:
        """For `kvshim restore --replace`."""
        while True:
            await self._listed.wait()
            others_write = self._now() < self._others_write_until
            if not others_write:
                self._listed.clear()
            await self._record(others_write=others_write)
            await next_tick(RECORD_SECONDS)

    async def _record(self, *, others_write: bool) -> None:
        def change(note: MemberNote) -> MemberNote:
            return replace(note, other_cluster_writes=others_write)

        with suppress(KvshimError, OSError):  # a full disk is reported elsewhere
            await outlast_shortage(partial(change_member, self._context.data_dir, change))

    def _has_stopped(self) -> bool:
        fork = self._context.log.status().fork
        return fork is not None and fork.conceded

    def _own_causes(self, own: Member) -> Iterator[Cause]:
        has_stopped = self._has_stopped()
        if not ((has_stopped or self._is_shown(own.id)) and self._is_lone_founder()):
            return
        here = replace(self._machine, name=own_name(self._context))
        data = Candidate(Origin.THIS_NODE, f"member {here.name}", None, here)
        recovery = data.steps(OLD_CLUSTERS_DATA, accepts_loss=True)
        if self._was_converted:
            has_own_ca = Pki.of(self._context.data_dir).exists()
            others = join_others(here, JoinMethod.BY_TOKEN if has_own_ca else JoinMethod.BY_FLAGS)
            keep = [*(recovery if has_stopped else ()), *others]
            yield started_restored(here, own.id, self._replacement(own), keep, stopped=has_stopped)
        else:
            cause = started_empty(here.name, own.id, self._replacement(own))
            yield stopped_empty(cause, recovery) if has_stopped else cause

    def _is_lone_founder(self) -> bool:
        """Did this node begin without data or a command, and has it never had another member?"""
        if not self._began_unasked or len(self._registry.members) != 1:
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
            self._met_until = self._now() + SHOWN_SECONDS
            # The handshake does not say whether the old cluster has a leader. Assume that it has,
            # unless a recent HTTP probe said otherwise.
            self._note_listing(may_write=self._now() >= self._asked_until)
            if self._verifies_peers() and self._now() < self._new_until:
                data = "a restored snapshot" if self._was_converted else "an empty data directory"
                self._concede(
                    member_id,
                    f"member {member_id:x} has data from an earlier start of this cluster: this"
                    f" member was started on {data}, and has stopped serving",
                )

    def _show(self, member_id: int) -> None:
        if not self._is_shown(member_id):
            self._context.logger.error(LogEvent.SECOND_CLUSTER, member_id=f"{member_id:x}")
        self._shown_until[member_id] = self._now() + SHOWN_SECONDS

    def _is_shown(self, member_id: int) -> bool:
        return self._now() < self._shown_until.get(member_id, -inf)

    def _replacement(self, member: Member) -> list[Step]:
        is_own = member.id == self._registry.own_id
        # This node may have stopped serving before it could publish its name.
        name = own_name(self._context) if is_own else member.name
        machine = self._machine if is_own else self._machine.other("")
        machine = replace(machine, name=name_or_id(name, member.id))
        voter = machine.other("another voter")
        new = MemberReplacement(member.id, name, machine, voter)
        if Pki.of(self._context.data_dir).exists():
            return [machine.stop(), new.move_aside(), new.by_token()]
        return [machine.stop(), *new.by_etcdctl(member.peer_urls)]
