"""The status of a cluster: whether it can write, its members, and how many of them may fail.

`ClusterStatus` gathers the values that go through the admin socket to the `kvshim status`
command. It tries a read and a write to find out whether they succeed, and asks every member for its
problems. Only the leader knows how far the other members' logs are. Event loop.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from kvshim.admin.calls import StatusRequest
from kvshim.admin.status import (
    NOT_COUNTED,
    Alarm,
    BackupReport,
    Cause,
    CertificateStatus,
    LastBackup,
    MemberStatus,
    MemberView,
    NodeStatus,
    PairMode,
    PeerReport,
    Severity,
)
from kvshim.admin.status_codes import LINK_CODES, StatusCode
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.errors import KvshimError, RequestError
from kvshim.base.text import utc
from kvshim.base.version import FORMAT_VERSION, KVSHIM_VERSION
from kvshim.cluster.joining.certificate_expiry import Expiry, expiries, warnings
from kvshim.cluster.membership.component import ClusterMembership
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.identity import FIRST_INDEX
from kvshim.cluster.membership.member_calls import STATUS
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.cluster_facts import DiskFacts
from kvshim.cluster.operator.diagnosis import (
    certificate,
    no_data,
    requests_stalled,
)
from kvshim.cluster.operator.disk_causes import disk_causes
from kvshim.cluster.operator.member_causes import (
    NOT_PROVED,
    as_warnings,
    attributed,
    impairments,
    not_reported,
    not_storing,
    refuses_leader,
    with_serving_members,
)
from kvshim.cluster.operator.pair_watch import REUSE_SECONDS, PairWatch
from kvshim.cluster.operator.settings_counters import SettingsCounter, members_behind
from kvshim.cluster.operator.space_watch import SpaceWatch
from kvshim.cluster.operator.status_values import (
    alarm_values,
    reaches_majority,
    why_leaderless,
    with_diagnosis,
    with_quorum,
)
from kvshim.cluster.operator.survey import ClusterSurvey
from kvshim.cluster.operator.tls_causes import tls_verdict
from kvshim.cluster.operator.write_proof import WriteProof, prove_write
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT
from kvshim.pki.files import Pki
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.last_backup import last_backup

TRY: Final = "try"
"""The request of `STATUS` that makes the called member try a linearizable read and a write."""

READ_SECONDS_MAX: Final = 1.5
"""Longer than an election, so a read can wait for one in progress."""

CHANGE_SECONDS_MAX: Final = 5.0
"""An operator's change waits this long for a busy leader."""

WRITE_SECONDS_MAX: Final = 5.0
"""A write waits for the voters' disks, which may be slow."""

SLOW_DISK_SECONDS_MAX: Final = 7.0
"""On slow disks, the read and the write get as long as a client's request."""

RECENT_TIMEOUT_SECONDS: Final = 15.0
"""A write that has timed out counts for this long: about two request timeouts."""

ASKED_WRITE_SECONDS_MAX: Final = 3.0
ASK_SECONDS_MAX: Final = 4.0
"""The queried member tries a write, and must answer before the call times out."""

PROOF_SECONDS_MAX: Final = 3.0
"""How long a voter may take to store a committed write, unless disks are slow."""

TOTAL_SECONDS_MAX: Final = 9.0
"""The command gives up after 10 s."""

_DEFAULT_MEMBER_ID: Final = 0x8E9E05C52164694D
"""That of a node which began its cluster without peer flags, as in etcd."""

_UNLISTED: Final = (
    "the leader does not list it as a member, so the leader may have started on an old disk image"
)


type Reporter = Callable[[], Iterable[Cause]]
"""Called for each status; returns the problems that a component has found."""


@dataclass(frozen=True, slots=True)
class _Probe:
    """The outcome of a read and a write on this member, and on the other voters."""

    reads_here: bool
    writes_here: bool
    answers: Mapping[int, PeerReport]
    leaders: PeerReport | None
    """The answer of the leader, or else of a voter that knows it. None on the leader, and on a
    member that refuses it."""
    has_slow_disks: bool
    is_unlisted: bool = False
    """The leader serves, but this member is not among its members."""

    @property
    def reads(self) -> bool:
        return self.reads_here or (self.leaders is not None and self.leaders.reads is not False)

    @property
    def writes(self) -> bool:
        if self.reads_here or self.leaders is None:
            return self.writes_here
        return self.reads and self.leaders.writes is not False


class ClusterStatus:
    """Gathers the status of the cluster, as this member sees it."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        membership: ClusterMembership,
        reporters: Iterable[Reporter],
        backups: Callable[[], Sequence[BackupReport]],
        *,
        survey: ClusterSurvey,
        pair: PairWatch,
        space: SpaceWatch,
    ) -> None:
        """`backups` returns the reports of the members that run with --backup-to; only the leader
        has them.
        """
        self._context = context
        self._peers = peers
        self._membership = membership
        self._reporters = (*reporters, self._certificate_causes)
        self._backups = backups
        self._survey = survey
        self._pair = pair
        self._space = space
        self._on_front_ends = bool(context.config.datastore_endpoint)
        self._settings = SettingsCounter(context.config)
        self._has_own_ca = Pki.of(context.data_dir).exists()
        self._machine = own_machine(context.data_dir, NodeSetup.of(context.config))
        self._now = asyncio.get_running_loop().time

    async def admin(self, request: StatusRequest) -> NodeStatus:
        """The operator's call: this member's view, completed by those of the others."""
        deadline, survey = self._now() + TOTAL_SECONDS_MAX, self._survey
        disks = await survey.disks()
        age_seconds_max = REUSE_SECONDS if request.reuses_check else 0.0
        probe, clocks, pair, _ = await asyncio.gather(
            self._probe(disks),
            survey.clocks(),
            self._pair.survey(age_seconds_max),
            self._space.prepare(request),
        )
        leaders = self._view() if probe.leaders is None else probe.leaders.view
        unheard = {m.id for m in leaders.members if m.reached} - probe.answers.keys()
        own, measured = self._reported(), [*clocks, *disk_causes(disks)]
        proof, links, more = await asyncio.gather(
            self._prove(probe, [*measured, *self._merged(probe, own, probe.answers)], deadline),
            survey.links(),  # after the write, which may be what shows a fault
            survey.ask(unheard, STATUS, ""),
        )
        answers = {**probe.answers, **more}
        view = here = replace(self._view(), tie_breaker=self._pair.mode(pair))
        if proof is not None or probe.leaders is not None:
            view = _with_leaders_view(here, leaders if proof is None else proof.view)
        reported = [*measured, *self._merged(probe, own, answers), *links]
        counters = {member: answer.settings_counter for member, answer in answers.items()}
        reported += members_behind(
            counters | {here.member_id: self._settings.get()}, survey.names()
        )
        if probe.is_unlisted:
            reported.append(refuses_leader(self._here(), here.member_id, _UNLISTED))
        explained = impairments(reported)
        symptoms = impairments(self._symptoms(probe, proof))
        reported += (cause for member, cause in symptoms.items() if member not in explained)
        reported += self._silent(view, unheard - more.keys(), reported)
        is_proved = proof is not None or self._on_front_ends
        if probe.writes and not is_proved:
            reported.append(NOT_PROVED)
        failing = {member for member, answer in answers.items() if _fails(answer)}
        if self._on_front_ends:
            failing |= {m.id for m in view.members} - probe.answers.keys() - {here.member_id}
            failing |= {m for m, a in answers.items() if _is_impaired_front_end(a)}
        if is_withdrawn := self._context.proposals.is_withdrawn():
            failing.add(here.member_id)
            serving = [a.view for a in answers.values() if a.writes and not _fails(a)]
            reported = with_serving_members(reported, here.member_id, serving)
        status = with_diagnosis(
            self._node_status(view),
            reads=probe.reads,
            writes=probe.writes,
            stores=[here, *(each.view for each in answers.values())],
            reported=reported,
            failing=failing,
            is_proved=is_proved,
            has_own_ca=self._has_own_ca,
            first_nodes=self._first_nodes(),
            pair=pair,
            machine=self._here(),
            new_peer_url=self._new_peer_url(),
            setup_for=self._context.config.setup_for,
        )
        if is_withdrawn:  # its log confirms reads, but no client can make one
            return replace(status, health=replace(status.health, can_read=False))
        return status

    def _here(self) -> Machine:
        return replace(self._machine, name=own_name(self._context))

    def _new_peer_url(self) -> str:
        announced = self._peers.own_address.announcement()
        return announced.urls[0] if announced.moved else ""

    def _first_nodes(self) -> set[int]:
        """See `MemberFacts.is_first_node`. Once it was a standby, only its id tells."""
        members = self._context.registry.members if self._has_own_ca else ()
        return {m.id for m in members if not m.managed or m.id == _DEFAULT_MEMBER_ID}

    async def handle(self, request: str) -> PeerReport:
        """Answer another member."""
        backs_up = self._context.config.backup is not None
        status = PeerReport(
            self._view(),
            self._reported(),
            backup_configured=backs_up,
            settings_counter=self._settings.get(),
        )
        if request != TRY:
            return status
        reads, writes = await asyncio.gather(
            self._can_read(), self._can_write(ASKED_WRITE_SECONDS_MAX)
        )
        return replace(status, reads=reads, writes=writes)

    def leaderless(self) -> Cause | None:
        """Why the cluster has no leader; None if it has one, even a refused one, or is forming."""
        log = self._context.log.status()
        if self._peers.leader_id() or log.refusal or log.commit_index <= FIRST_INDEX:
            return None
        return self.why_leaderless()

    def why_leaderless(self) -> Cause:
        """Why the cluster has no leader; only valid while it has none."""
        if refusal := self._context.log.status().refusal:
            return refuses_leader(self._here(), self._context.registry.own_id, refusal)
        return why_leaderless(self._members(), self._pair.last, self._here())

    async def obstacle(self, *, proposes: bool) -> Cause | None:
        """Why no change can be committed, or with `proposes` why this member cannot propose one;
        None if it can."""
        if not self._membership.dataless.forwards:
            return None if await self._can_read(CHANGE_SECONDS_MAX) else await self.worst_cause()
        if not self._peers.leader_id():
            return self.why_leaderless()
        voters = [member.name for member in self._context.registry.members if not member.learner]
        return no_data(self._name, self._context.registry.own_id, voters) if proposes else None

    async def worst_cause(self) -> Cause | None:
        """The most severe cause; None if there is none."""
        causes = (await self.admin(StatusRequest(reuses_check=True))).health.causes
        return causes[0] if causes else None

    async def _probe(self, disks: Sequence[DiskFacts]) -> _Probe:
        registry, leader = self._context.registry, self._peers.leader_id()
        voters = self._peers.reached() & {m.id for m in registry.members if not m.learner}
        is_slow = any(disk.is_slow for disk in disks)
        (reads, writes), answers, times_out = await asyncio.gather(
            self._try_here(has_slow_disks=is_slow),
            self._survey.ask({leader, *voters}, STATUS, TRY, ASK_SECONDS_MAX),
            self._writes_time_out(has_slow_disks=is_slow),
        )
        if times_out and not any(each.writes for each in answers.values()):
            writes = False
        informed = (answers[m] for m in (leader, *answers) if m in answers)
        leaders = next((each for each in informed if each.view.leader_id), None)
        if leader == registry.own_id or self._context.log.status().refusal:
            leaders = None
        holds_log = not (self._on_front_ends or self._membership.dataless.forwards)
        if holds_log and not reads and leaders is not None and _omits(leaders, registry.own_id):
            return _Probe(reads, writes, {}, None, is_slow, is_unlisted=True)
        return _Probe(reads, writes, answers, leaders, is_slow)

    async def _try_here(self, *, has_slow_disks: bool) -> tuple[bool, bool]:
        """Whether a read and a write succeed on this member."""
        if self._context.leadership.has_leader and has_slow_disks:
            reads, writes = await asyncio.gather(
                self._can_read(SLOW_DISK_SECONDS_MAX), self._can_write(SLOW_DISK_SECONDS_MAX)
            )
            return reads, reads and writes
        reads = await self._can_read()
        return reads, reads and await self._can_write(WRITE_SECONDS_MAX)

    async def _writes_time_out(self, *, has_slow_disks: bool) -> bool:
        """True if a write has just timed out on this member, and writes are still slow.

        A write waits for the sync in progress and then for its own, so one success may be luck.
        """
        is_recent = self._now() < self._context.proposer.timed_out_at + RECENT_TIMEOUT_SECONDS
        return has_slow_disks and is_recent and not await self._can_write(ASKED_WRITE_SECONDS_MAX)

    async def _can_write(self, seconds_max: float) -> bool:
        """True if a command that changes nothing is committed."""
        return await _succeeds(self._context.proposals.list_alarms(), seconds_max)

    async def _can_read(self, seconds_max: float = READ_SECONDS_MAX) -> bool:
        """True if this member answers a linearizable read.

        It is False at once if too few voters are reachable to elect a leader.
        """
        if not self._context.leadership.has_leader and not reaches_majority(self._members()):
            return False
        return await _succeeds(self._context.reader.confirmed(), seconds_max)

    async def _prove(
        self, probe: _Probe, known: Sequence[Cause], deadline: float
    ) -> WriteProof | None:
        """Which voters have stored the write. Front ends store nothing: their own writes count."""
        if self._on_front_ends or not probe.writes:
            return None
        left = deadline - self._now()
        seconds = left if probe.has_slow_disks else min(left, PROOF_SECONDS_MAX)
        ask = partial(self._leaders_view, probe.leaders.view.leader_id if probe.leaders else 0)
        return await prove_write(ask, impairments(known).keys(), seconds)

    async def _leaders_view(self, reported_leader: int) -> MemberView | None:
        leader = self._peers.leader_id() or reported_leader
        if leader == self._context.registry.own_id:
            return self._view()
        answers = await self._survey.ask([leader], STATUS, "", ASK_SECONDS_MAX)
        return answers[leader].view if answers else None

    def _merged(
        self, probe: _Probe, own: Sequence[Cause], answers: Mapping[int, PeerReport]
    ) -> list[Cause]:
        """What the components of this member and of the others have found."""
        reports: dict[int, Sequence[Cause]] = {self._context.registry.own_id: own}
        for member, answer in answers.items():
            explains = answer is probe.leaders and not probe.writes_here
            reports[member] = answer.reported if explains else as_warnings(answer.reported)
        if self._on_front_ends:
            return list(attributed(reports, self._survey.names()))
        merged = [cause for causes in reports.values() for cause in causes]
        if self._context.config.backup and all(each.backup_configured for each in answers.values()):
            # The leader goes by silence, but a member also is silent while it waits for its data.
            return [cause for cause in merged if cause.code != StatusCode.BACKUP_PARTIAL]
        return merged

    def _symptoms(self, probe: _Probe, proof: WriteProof | None) -> Iterator[Cause]:
        """The members that the probe has found stuck, in a cluster that serves."""
        if probe.reads and not probe.reads_here and not self._membership.dataless.forwards:
            yield _stalled(self._view())
        if proof is not None:
            yield from (not_storing(member.name, member.id) for member in proof.lacking)
        if probe.writes and not probe.has_slow_disks:
            for each in probe.answers.values():
                if each.reads is False and not each.writes and not _fails(each):
                    yield _stalled(each.view)

    def _silent(self, view: MemberView, silent: set[int], known: Sequence[Cause]) -> list[Cause]:
        """The members that run and have not answered. Only those connected to this one must."""
        named = {cause.member_id for cause in known if cause.severity is not Severity.INFO}
        silent = silent - named - {self._context.registry.own_id}
        is_excused = self._on_front_ends or any(cause.code in LINK_CODES for cause in known)
        connected = () if is_excused else self._peers.reached()
        return [
            not_reported(m.name, m.id, Severity.WARNING if m.id in connected else Severity.INFO)
            for m in view.members
            if m.reached and m.id in silent
        ]

    def _reported(self) -> list[Cause]:
        """A check that fails, for example on a damaged store, must not hide the others."""
        found: list[Cause] = []
        for report in self._reporters:
            try:
                found += report()
            except (OSError, KvshimError) as error:
                text, own_id = (
                    f"{self._name} cannot check itself: {error}",
                    self._context.registry.own_id,
                )
                found.append(StatusCode.CHECK_FAILED.cause(text, "check its log", own_id))
        return found

    def _certificates(self) -> tuple[list[Expiry], list[str]]:
        """This member's certificates, and what is wrong with them."""
        served = self._context.served.current()
        found = expiries(self._context.config, self._context.data_dir, served)
        return found, [*warnings(found), *(each.failure for each in served if each.failure)]

    def _certificate_causes(self) -> list[Cause]:
        name, own_id = own_name(self._context), self._context.registry.own_id
        return [certificate(name, own_id, text, self._machine) for text in self._certificates()[1]]

    @property
    def _name(self) -> str:
        return self._context.registry.own.name if self._context.registry.own is not None else ""

    def _node_status(self, view: MemberView) -> NodeStatus:
        """Adds the values about this node that do not depend on the leader."""
        (found, problems), backup = self._certificates(), last_backup(self._context.data_dir)
        return NodeStatus(
            view,
            certificates=[
                CertificateStatus(each.kind, each.file, "" if each.error else utc(each.not_after))
                for each in found
            ],
            last_backup=None
            if backup is None
            else LastBackup(
                utc(backup.taken_at),
                backup.kind,
                backup.path,
                backup.revision,
                backup.may_lack_writes,
            ),
            backup_configured=self._context.config.backup is not None,
            warnings=problems,
            kvshim_version=KVSHIM_VERSION,
        )

    def _view(self) -> MemberView:
        status, sizes, leadership = (
            self._context.log.status(),
            self._context.store.backend.sizes(),
            self._context.leadership,
        )
        wanted, usage = self._membership.held_numbers() or ROLE_NUMBERS_DEFAULT, self._disk_usage()
        view = MemberView(
            cluster_id=self._context.cluster_id,
            member_id=self._context.registry.own_id,
            name=self._name,
            leader_id=leadership.leader_id if leadership.has_leader else 0,
            leader_since=utc(time.time() + leadership.since - self._now()),
            term=int(status.term),
            revision=self._context.store.revision,
            applied_index=self._context.store.applied_index,
            commit_index=int(status.commit_index),
            cluster_version=self._context.version.current,
            program_version=FORMAT_VERSION,
            db_bytes=sizes.db_bytes,
            db_bytes_in_use=sizes.db_bytes_in_use,
            quota_bytes=0
            if self._membership.dataless.forwards  # its store is no longer used
            else max(0, self._context.config.quota_backend_bytes),
            space=None if self._membership.dataless.forwards else self._space.report(),
            disk_free_bytes=usage.free if usage is not None else None,
            disk_bytes=usage.total if usage is not None else None,
            alarms=alarm_values(self._membership.alarms()),
            wanted=wanted,
            backups=self._backups(),
            tie_breaker=self._pair.mode(self._pair.last),
            members=self._members(),
            quorum=NOT_COUNTED,
        )
        return with_quorum(view)

    def _disk_usage(self) -> DiskUsage | None:
        try:
            return self._context.disk_usage()
        except OSError:
            return None

    def _members(self) -> list[MemberStatus]:
        status, leadership = self._context.log.status(), self._context.leadership
        matches, reached = dict(status.matches), self._peers.reached()
        connections = {int(m): each for m, each in self._peers.transport.status().items()}
        failures = {m: peer.failure for m, peer in connections.items() if m not in reached}
        recovered = {member: each.recovered_into for member, each in connections.items()}
        versions = {**self._peers.announced(), self._context.registry.own_id: FORMAT_VERSION}
        return [
            MemberStatus(
                id=member.id,
                name=member.name,
                role=self._context.registry.role(member),
                failure_domain=member.failure_domain,
                leads=member.id == leadership.leader_id,
                reached=member.id in reached,
                failure=str(failures.get(member.id, "")),
                tls=tls_verdict(failures.get(member.id, "")),
                recovered_into=recovered.get(member.id, 0),
                lag_entries=status.last_index - matches[member.id]  # type: ignore[index]
                if member.id in matches
                else (
                    0 if member.id == self._context.registry.own_id and leadership.leads else None
                ),
                program_version=versions.get(member.id),
                peer_urls=list(member.peer_urls),
                client_urls=list(member.client_urls),
            )
            for member in self._context.registry.members
        ]


def _with_leaders_view(own: MemberView, leaders: MemberView) -> MemberView:
    """The values about the cluster come from the leader, since this member may be a spare."""
    # Only this member's own survey is fresh enough to show that a pair is ready.
    is_decided = leaders.tie_breaker in (None, PairMode.ALONE, PairMode.UNUSED)
    return replace(
        own,
        leader_id=leaders.leader_id,
        leader_since=leaders.leader_since,
        term=leaders.term,
        alarms=_active_alarms(own, leaders),
        wanted=leaders.wanted,
        backups=own.backups if leaders.backups is None else leaders.backups,
        tie_breaker=leaders.tie_breaker if is_decided else own.tie_breaker or PairMode.NOT_READY,
        members=leaders.members,
    )


def _active_alarms(own: MemberView, leaders: MemberView) -> Sequence[Alarm] | None:
    """The leader's alarms, and those that it may not have applied yet."""
    if leaders.alarms is None:
        return own.alarms
    if own.applied_index <= leaders.applied_index:
        return leaders.alarms
    return list(dict.fromkeys([*leaders.alarms, *(own.alarms or ())]))


def _fails(answer: PeerReport) -> bool:
    return any(cause.severity is Severity.CRITICAL for cause in answer.reported)


def _is_impaired_front_end(answer: PeerReport) -> bool:
    """All front ends report a hung disk, which impairs only the one that the cause names."""
    own = (cause for cause in answer.reported if cause.code != StatusCode.DISK_HANGS)
    return answer.writes is False or bool(impairments(own))


def _stalled(view: MemberView) -> Cause:
    behind = max(0, view.commit_index - view.applied_index)
    return requests_stalled(view.name, view.member_id, behind, sees_leader=bool(view.leader_id))


async def _succeeds(work: Awaitable[object], seconds: float) -> bool:
    try:
        async with asyncio.timeout(seconds):
            await work
    except TimeoutError, RequestError:
        return False
    return True


def _omits(answer: PeerReport, member_id: int) -> bool:
    """Only the list of a leader that has just served a linearizable read is current."""
    view = answer.view
    is_current = view.leader_id == view.member_id and answer.reads is True
    return is_current and all(member.id != member_id for member in view.members)
