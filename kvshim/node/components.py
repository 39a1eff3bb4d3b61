"""Building a node: `build` opens the data and creates every component on it. Event loop.

Nothing runs when `build` returns, and no existing data has been changed. So a refused start leaves
the data as it was.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from kvshim.admin.calls import ROLES, StatusRequest
from kvshim.backup.component import Backups
from kvshim.backup.layout.names import REHEARSAL
from kvshim.base.threads import start_pool
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.integrity.component import Integrity
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.joining.component import Joining
from kvshim.cluster.joining.ignored_flags import warn_of_ignored_flags
from kvshim.cluster.joining.member_tls import MemberTls
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.cluster.leases.component import Leases
from kvshim.cluster.leases.expiry_log import ExpiryLog
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.leases.proposals import LeaseProposals
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.component import ClusterMembership
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.log_handle import LogHandle
from kvshim.cluster.membership.peer_times import PeerTimes
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.removal import MemberRemoval
from kvshim.cluster.membership.timing import (
    raft_election_ms,
    request_timeout_seconds,
    with_scaled_timeouts,
)
from kvshim.cluster.operator.admin_server import AdminServer
from kvshim.cluster.operator.client_expiry import ClientExpiry
from kvshim.cluster.operator.component import Operator
from kvshim.cluster.operator.kubernetes_watch import KubernetesWatch
from kvshim.cluster.operator.pair_watch import PairWatch
from kvshim.cluster.operator.refusal_causes import refusal_causes
from kvshim.cluster.operator.self_check import SelfCheck
from kvshim.cluster.operator.space_watch import SpaceWatch
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.own_proposals import OwnProposals
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.tie_breaker.component import TieBreaker
from kvshim.cluster.tie_breaker.setting import TieBreakerSetting
from kvshim.cluster.upkeep.alarms import Alarms
from kvshim.cluster.upkeep.compactor import Compactor
from kvshim.cluster.upkeep.component import Upkeep
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.cluster.upkeep.idle_commit import IdleCommit
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.cluster.upkeep.quota import Quota
from kvshim.cluster.upkeep.reserve import Reserve
from kvshim.cluster.upkeep.time_notes import TimeNotes
from kvshim.cluster.upkeep.times_file import TimesFile
from kvshim.config.joiner_flags import flags_for_joiner, shared_flags
from kvshim.config.model import Config, WithoutQuorum
from kvshim.limits import LimitHits
from kvshim.logs import Logger
from kvshim.metrics.registry import Metrics
from kvshim.node.component_registry import ComponentRegistry
from kvshim.node.delivery import OutcomeDispatcher
from kvshim.node.found_damage import FoundDamage
from kvshim.node.front_ends.log_move import LogMove
from kvshim.node.notify import is_service
from kvshim.node.outdated.recovered_peer import RecoveredPeers
from kvshim.node.postponed_install import PostponedInstall
from kvshim.node.quorum_advice import QuorumAdvice
from kvshim.node.reports import Reports
from kvshim.node.second_cluster import SecondCluster
from kvshim.node.startup.own_log import Bootstrapped, OwnLog, OwnStorage
from kvshim.node.startup.storage import READER_THREADS
from kvshim.node.tie_breaker import tie_breaker_hooks
from kvshim.notifications.component import Notifications
from kvshim.pb.kvshim.member_pb2 import DiskTimes
from kvshim.recovery.comparison.member_client import peer_options
from kvshim.serving.api.authenticator import Authenticator
from kvshim.store.apply.hooks import ApplyHooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.versions import TIE_BREAKER_VERSION
from kvshim.store.backend.hooks import StoreHooks
from kvshim.store.watch.budget import WatchBudget
from kvshim.store.watch.hub import Hub
from raft.options import NodeHooks
from raft.transport import Formats

_AS_SERVICE: Final = ("--install-service",)
"""Part of the join command if this node runs as a service."""

CANCEL_SECONDS = 0.1
"""Time to send the cancellations of watches before their streams end."""

RESIGN_SECONDS_MAX: Final = 4.0
"""How long a stopping leader waits for its successor, which may be stopping too. The later steps
need the rest of `shutdown.STOP_SECONDS_MAX`."""

type Stop = Callable[[], Awaitable[None] | None]


class _Later[T]:
    """A part that is built from the parts that call it. They may do so once `build` has ended."""

    def __init__(self) -> None:
        self._part: T | None = None

    def set(self, part: T) -> None:
        self._part = part

    def get(self) -> T:
        assert self._part is not None, "a component was used before it was built"
        return self._part


@dataclass(frozen=True, slots=True)
class Components:
    """A built node, in which nothing runs yet.

    A component has a field here only if the node's other code names it, as `stops` does.
    """

    registry: ComponentRegistry
    context: MemberContext
    metrics: Metrics
    storage: OwnStorage
    readers: ThreadPoolExecutor
    own_log: OwnLog
    machine: ApplyMachine
    damage: FoundDamage
    delivery: OutcomeDispatcher
    auth: Authenticator
    removal: MemberRemoval
    peers: Peers
    membership: ClusterMembership
    tie_breaker: TieBreaker
    leases: Leases
    expiry_log: ExpiryLog
    integrity: Integrity
    upkeep: Upkeep
    backups: Backups
    second_cluster: SecondCluster
    recovered_peers: RecoveredPeers
    move: LogMove
    operator: Operator
    client_expiry: ClientExpiry

    def stops(self, stop_listening: Stop) -> Sequence[Stop]:
        """The shutdown steps, in order. `stop_listening` lets running calls finish."""
        context = self.context
        return (
            self.tie_breaker.renew_before_stop,
            self._resign,  # early, so that another member leads while this one still answers
            self.leases.stop,
            self.expiry_log.stop,
            self.integrity.stop,
            self.end_watches_if_damaged,
            self.delivery.hub.close,  # watches never finish by themselves
            stop_listening,
            context.store.cancel_scans,  # later steps wait for their threads
            self.backups.stop,  # after the last write, and while the log still answers
            context.proposer.stop,  # refuses what still waits for the log
            context.reader.stop,
            context.log.stop,  # before the transport, which it still uses
            self.peers.stop,
            context.leadership.stop,
            partial(asyncio.to_thread, self.machine.stop),  # a thread, which finishes its batch
            self.auth.stop,
            partial(self.readers.shutdown, wait=True, cancel_futures=True),
            context.store.close,  # last: all readers and writers have ended
        )

    async def _resign(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(RESIGN_SECONDS_MAX):
                await self.tie_breaker.resign()

    async def end_watches_if_damaged(self) -> None:
        """Clients would otherwise resume with what they have read, later or on another member."""
        if self.damage.is_damaged():
            self.delivery.hub.end_watches()
            await asyncio.sleep(CANCEL_SECONDS)

    def end_resumed_watches_if_repaired(self) -> None:
        """Call it before serving: a crash has ended no watch."""
        if self.storage.was_just_repaired():
            store = self.context.store
            # The old store may have applied all of the log, at one revision for each entry.
            unapplied = max(0, self.context.log.status().last_index - store.applied_index)
            self.delivery.hub.end_resumed_watches(store.revision + unapplied)

    def admin_socket(self) -> AdminServer:
        """The admin socket with the calls of all components; it does not listen yet."""
        numbers = self.membership.numbers
        roles = TieBreakerSetting(self.context, self.peers, self.tie_breaker, numbers)
        return self.operator.socket(
            (ROLES.answered_by(roles.admin), *self.registry.admin_handlers())
        )


@dataclass(frozen=True, slots=True)
class _Core:
    """The basic parts that the other components are built from."""

    context: MemberContext
    metrics: Metrics
    reports: Reports
    storage: OwnStorage
    readers: ThreadPoolExecutor
    own_log: OwnLog
    disk: DiskSpace
    reserve: Reserve
    delivery: OutcomeDispatcher
    expiry_log: ExpiryLog


def build(
    config: Config,
    bootstrapped: Bootstrapped,
    logger: Logger,
    on_fatal: Callable[[BaseException], None],
) -> Components:
    """Wire a node on its open data. Raises `StartupError`.

    `on_fatal` may be called on any thread.
    """
    metrics = Metrics(config.metrics)
    data_dir = bootstrapped.storage.data_dir
    disk_name = "PostgreSQL" if config.datastore_endpoint else str(data_dir.path)
    reports = Reports(
        logger, metrics, config.warning_apply_duration_s, f"{bootstrapped.member_id:x}", disk_name
    )
    election_ms = raft_election_ms(
        config.heartbeat_ms, config.election_ms, given=config.election_given
    )
    leadership = Leadership(
        bootstrapped.member_id,
        election_ms / 1000,
        stream_election_seconds=config.election_ms / 1000,
    )
    proposer, handler = _Later[Proposer](), _Later[CorruptionHandler]()
    own_log = bootstrapped.open_log(_hooks(leadership, reports, on_fatal, proposer))
    bootstrapped.storage.store.backend.open_readers()
    readers = start_pool(READER_THREADS, "reader")
    context = _context(bootstrapped, own_log.handle, leadership, reports, readers, handler=handler)
    proposer.set(context.proposer)
    own_log.follow_version(context.version)
    disk = DiskSpace(data_dir.path, logger, data_dir.disk_usage)
    reserve = Reserve(
        context,
        disk,
        context.proposals.compact_on_any_member,
        lambda: context.registry.is_indispensable,
    )
    expiry_log = ExpiryLog(logger, asyncio.get_running_loop())
    lease_clock = LeaseClock(
        asyncio.get_running_loop().time,
        # Kubernetes and others renew a key by writing it with a new lease.
        lambda: math.inf if context.write_gate.deleted else own_log.stalled_seconds(),
    )
    delivery = _dispatcher(
        context,
        readers,
        disk,
        reports,
        on_fatal,
        reserve=reserve,
        expiry_log=expiry_log,
        lease_clock=lease_clock,
        own_log=own_log,
        handler=handler,
    )
    core = _Core(
        context,
        metrics,
        reports,
        bootstrapped.storage,
        readers,
        own_log,
        disk,
        reserve,
        delivery,
        expiry_log,
    )
    components = _assemble(core, handler)
    context.store.set_hooks(_store_hooks(core, components))
    return components


def _context(
    bootstrapped: Bootstrapped,
    log: LogHandle,
    leadership: Leadership,
    reports: Reports,
    readers: ThreadPoolExecutor,
    *,
    handler: _Later[CorruptionHandler],
) -> MemberContext:
    config, store = bootstrapped.config, bootstrapped.storage.store
    timeout_seconds = request_timeout_seconds(config.election_ms)
    with store.read() as view:
        version = ClusterVersion(view.format_version)
        alarms = Alarms(view.alarms(), bootstrapped.alarm_id)
    proposer = Proposer(
        log,
        bootstrapped.member_id,
        config.max_request_bytes,
        timeout_seconds,
        leadership=leadership,
        gate=version,
        unsent_bytes_max=config.max_buffer_bytes,
        is_stuck=lambda: handler.get().is_stuck(),
    )
    return MemberContext(
        config=config,
        data_dir=bootstrapped.storage.data_dir.path,
        disk_usage=bootstrapped.storage.data_dir.disk_usage,
        cluster_id=bootstrapped.cluster_id,
        store=store,
        log=log,
        leadership=leadership,
        proposer=proposer,
        proposals=OwnProposals(
            proposer,
            bootstrapped.alarm_id,
            leadership,
            reports.compaction_failed,
            is_withdrawn=lambda: handler.get().is_withdrawn,
        ),
        reader=Reader(
            store,
            log,
            readers,
            timeout_seconds,
            leadership,
            stale_reads=config.read_only_without_quorum is WithoutQuorum.STALE_READS,
            logger=reports.logger,
            needs_no_held_entry=lambda: handler.get().needs_no_held_entry(),
        ),
        registry=bootstrapped.open_registry(proposer),
        store_doubted=reports.store_doubted,
        version=version,
        alarms=alarms,
        limit_hits=LimitHits(reports.logger),
        logger=reports.logger,
    )


def _dispatcher(
    context: MemberContext,
    readers: ThreadPoolExecutor,
    disk: DiskSpace,
    reports: Reports,
    on_fatal: Callable[[BaseException], None],
    *,
    reserve: Reserve,
    expiry_log: ExpiryLog,
    lease_clock: LeaseClock,
    own_log: OwnLog,
    handler: _Later[CorruptionHandler],
) -> OutcomeDispatcher:
    loop, config, store = asyncio.get_running_loop(), context.config, context.store
    quota = Quota(
        config.quota_backend_bytes,
        store.bytes_in_use,
        context.proposals,
        config.max_request_bytes,
        disk_is_critical=lambda: disk.is_critical and context.registry.is_indispensable,
        reserve=reserve,
    )
    quota.observe(context.alarms.own_nospace)
    budget = WatchBudget(config.max_watch_bytes, context.limit_hits)
    hub = Hub(
        store,
        readers,
        config.watch_progress_notify_interval_s,
        context.logger,
        budget,
    )
    lessor = Lessor(
        (),
        LeaseProposals(context.proposer, context.leadership),
        lease_clock,
        on_granted=reports.metrics.lease.ttl.observe,
        on_expired=expiry_log.expired,
    )
    return OutcomeDispatcher(
        loop=loop,
        hub=hub,
        lessor=lessor,
        members=context.registry,
        version=context.version,
        alarms=context.alarms,
        quota=quota,
        disk=disk,
        proposer=context.proposer,
        reader=context.reader,
        physical=PhysicalCompaction(
            store.physically_compacted,
            lambda: store.compact_revision,
            lambda: handler.get().is_upkeep_stuck(),
        ),
        idle_commit=IdleCommit(
            loop, store, own_log.save_commit, is_cache=bool(config.datastore_endpoint)
        ),
        reports=reports,
        on_fatal=on_fatal,
    )


def _machine(
    core: _Core,
    damage: FoundDamage,
    log_move_changed: asyncio.Event,
    postponed: PostponedInstall,
) -> ApplyMachine:
    context, storage, delivery, reports = core.context, core.storage, core.delivery, core.reports
    store = context.store
    hooks = ApplyHooks(
        deliver=delivery.post,
        on_applied=context.log.applied,
        on_batch=reports.applied,
        on_command=core.metrics.apply.command_applied,
        on_unreadable=reports.entry_unreadable,
        on_log_move=partial(delivery.loop.call_soon_threadsafe, log_move_changed.set),
        on_corrupt=damage.on_corrupt,
        may_withhold=damage.may_withhold,
        is_damaged=damage.is_damaged,
        on_fatal=delivery.on_fatal,
        on_shortage=postponed.on_shortage,
        sync_seconds=reports.sync_seconds,
        is_awaited=context.proposer.awaits,
    )
    is_front_end = bool(context.config.datastore_endpoint)
    return ApplyMachine(store, hooks, storage.generations, checks_copies=is_front_end)


def _store_hooks(core: _Core, components: Components) -> StoreHooks:
    reports, compaction = core.reports, core.metrics.compaction
    return StoreHooks(
        on_failure=core.delivery.on_fatal,
        on_corrupt=components.damage.on_corrupt,
        on_checkpoint=reports.checkpointed,
        on_wal_pinned=reports.wal_pinned,
        on_wal_released=reports.wal_released,
        on_upkeep_due=components.machine.wake,
        on_compaction_slice=lambda seconds: compaction.slice_milliseconds.observe(seconds * 1_000),
        on_compaction_time=lambda seconds: compaction.total_milliseconds.observe(seconds * 1_000),
        on_compacted=core.delivery.post_compacted,
    )


def _assemble(core: _Core, handler: _Later[CorruptionHandler]) -> Components:
    context, delivery = core.context, core.delivery
    config, store, outage = context.config, context.store, core.own_log.outage

    damage = FoundDamage(context, handler.get)
    log_move_changed = asyncio.Event()
    postponed = PostponedInstall(context)
    machine = _machine(core, damage, log_move_changed, postponed)
    removal = MemberRemoval(
        context.data_dir, context.cluster_id, context.registry, store, context.logger
    )
    tls = MemberTls(context)
    warn_of_ignored_flags(context)
    peers = _peers(core, removal, tls)
    peers.connect(machine)
    membership = ClusterMembership(context, peers)
    corruption_handler = core.own_log.corruption_handler(context, peers, machine)
    handler.set(corruption_handler)
    hooks = tie_breaker_hooks(context, core.own_log, core.disk, corruption_handler)
    tie_breaker = TieBreaker(context, peers, hooks)
    backups = Backups(context, peers, corruption_handler, core.storage)
    quorum_advice = QuorumAdvice(
        context, peers, core.own_log.awaits_refill, lambda: corruption_handler.is_damaged
    )
    context.leadership.on_change(core.reports.failed_snapshots.clear)
    second_cluster = SecondCluster(context, peers, core.own_log.concede)
    leases = Leases(context, peers, delivery.lessor, request_timeout_seconds(config.election_ms))
    outage.on_change(lambda: leases.primacy.interrupt(bool(outage.reason)))
    move = LogMove(
        context, peers, machine, outage, lambda: membership.dataless.forwards, wake=log_move_changed
    )
    member = own_name(context), context.registry.own_id
    client_expiry = ClientExpiry(*member, context.logger)
    periodic = StatusRequest(reuses_check=True)
    later_operator = _Later[Operator]()
    kubernetes = KubernetesWatch(
        context,
        lambda: later_operator.get().status.admin(periodic),
        partial(_is_rehearsal, context),
    )
    notifications = Notifications(
        context,
        peers.calls,
        lambda: later_operator.get().status.admin(periodic),
        lambda cause: second_cluster.is_sent_by_others(cause) or corruption_handler.will_end(cause),
        kubernetes,
    )
    joining = Joining(
        context,
        peers,
        tls,
        numbers=membership.wanted_numbers,
        joiners_flags=_joiners_flags(context),
        intact=corruption_handler.survey.intact,
    )
    integrity = Integrity(context, peers, corruption_handler, core.reports.damaged)
    compactor = Compactor(lambda: store.revision, context.proposals.compact, delivery.loop.time)
    upkeep = Upkeep(
        config,
        store,
        delivery.quota,
        core.disk,
        compactor,
        times=_time_notes(core),
        reserve=core.reserve,
    )
    pair, space = PairWatch(context, tie_breaker), SpaceWatch(config, store, core.reserve.state)
    # Status shows causes of equal severity in this order.
    registry = ComponentRegistry(
        leases,
        integrity,
        membership,
        tie_breaker,
        pair,
        space,
        joining,
        upkeep,
        backups,
        backups.own_causes,
        SelfCheck(context),
        move,
        quorum_advice,
        second_cluster,
        partial(core.reports.failed_snapshots.causes, context, peers),
        core.own_log.peer_causes,
        client_expiry,
        kubernetes,
        context.served.refusals,
        partial(refusal_causes, context.served.refusals, *member, context.data_dir),
        notifications,
        postponed,
        corruption_handler,
    )
    operator = Operator(
        context,
        peers,
        membership,
        outage,
        backups.reports,
        pair=pair,
        space=space,
        disk_times=partial(_disk_times, core),
        reporters=registry.reporters,
    )
    later_operator.set(operator)
    return Components(
        registry=registry,
        context=context,
        metrics=core.metrics,
        storage=core.storage,
        readers=core.readers,
        own_log=core.own_log,
        machine=machine,
        damage=damage,
        delivery=delivery,
        auth=Authenticator(
            machine.auth,
            config.auth,
            context.reader,
            context.logger,
            by_certificate=config.client_tls.client_cert_auth,
        ),
        removal=removal,
        peers=peers,
        membership=membership,
        tie_breaker=tie_breaker,
        leases=leases,
        expiry_log=core.expiry_log,
        integrity=integrity,
        upkeep=upkeep,
        backups=backups,
        second_cluster=second_cluster,
        recovered_peers=RecoveredPeers(context, peers),
        move=move,
        operator=operator,
        client_expiry=client_expiry,
    )


def _time_notes(core: _Core) -> TimeNotes:
    context = core.context
    file = TimesFile(context.data_dir, context.cluster_id, core.storage.data_dir.is_gone)
    return TimeNotes(
        file,
        context.store,
        context.log,
        core.disk,
        context.leadership.wait_for_leader,
        logger=context.logger,
    )


def _is_rehearsal(context: MemberContext) -> bool:
    with context.store.read_committed() as view:
        return bool(view.meta(REHEARSAL))


def _joiners_flags(context: MemberContext) -> list[str]:
    """A rehearsal's flags omit backups, and leave the joining machine's service alone."""
    if _is_rehearsal(context):
        return shared_flags(replace(context.config, backup=None))
    return [*_AS_SERVICE * is_service(), *flags_for_joiner(context.config)]


def _disk_times(core: _Core) -> DiskTimes:
    return DiskTimes(
        write_seconds=core.reports.slow_disk.recent_seconds,
        stalled_seconds=core.own_log.stalled_seconds(),
        awaits_refill=core.own_log.awaits_refill(),
        replaced=core.reports.slow_disk.replaced(),
    )


def _peers(core: _Core, removal: MemberRemoval, tls: MemberTls) -> Peers:
    context, own_log = core.context, core.own_log
    config, version = context.config, context.version
    options = (
        own_log.transport
        or tls.options()
        or peer_options(config, context.data_dir, context.logger, context.served)
    )
    return own_log.open_peers(
        context,
        own_log.link,
        removal,
        replace(
            with_scaled_timeouts(options, config.election_ms),
            formats=Formats(
                FORMAT_VERSION, lambda: version.current, oldest_of_protocol_1=TIE_BREAKER_VERSION
            ),
        ),
        listen_urls=tls.listen_urls,
        founding=core.storage.founding_id,
        times=PeerTimes(core.metrics, context.registry.own_id),
    )


def _hooks(
    leadership: Leadership,
    reports: Reports,
    on_fatal: Callable[[BaseException], None],
    proposer: _Later[Proposer],
) -> NodeHooks:
    loop = asyncio.get_running_loop()

    def on_leader(leader_id: int, term: int) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(leadership.observe, leader_id, term)

    def on_lost(commands: Sequence[bytes]) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(lambda: proposer.get().propose_again(commands))

    return NodeHooks(
        on_leader=on_leader,
        on_lost=on_lost,
        on_snapshot_sent=reports.snapshot_sent,
        on_fsync=reports.fsynced,
        on_slow_fsync=reports.slow_fsync,
        on_hang=reports.disk_hangs,
        on_fatal=on_fatal,
        on_wal_pinned=reports.log_wal_pinned,
        on_wal_released=reports.log_wal_released,
        on_conflict=reports.log_conflict,
        on_refilled=reports.log_refilled,
        on_gave_way=reports.gave_way,
        on_slow_leadership=reports.slow_leadership,
    )
