"""A front end: a node whose log is in PostgreSQL, shared with any number of others. Event loop.

Each start generates a new id, and a new key for calls between front ends. Both are in the front
end's row in the database, where the others read them (`kvshim.node.front_ends.members`).
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from secrets import randbits
from socket import gethostname
from typing import Final

from kvshim.base.errors import ScanCancelled, StartupError, StorageError
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.membership.detected_address import flags_name_host
from kvshim.cluster.membership.timing import request_timeout_seconds
from kvshim.cluster.operator.database_causes import (
    START_TIME_HIDDEN,
    SYSTEM_HIDDEN,
    TIMELINE_HIDDEN,
    locked_out,
    missing_rights,
    server_refuses,
)
from kvshim.cluster.operator.outage import Outage
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.config.model import Config
from kvshim.config.own_host import is_gone, own_host
from kvshim.config.url import Scheme, Url, parse_url
from kvshim.logs import LogEvent, Logger
from kvshim.node.front_ends.cache_store import Cache
from kvshim.node.front_ends.fitness import CacheFitness
from kvshim.node.front_ends.members import FrontEndInfo, FrontEndRegistry
from kvshim.node.front_ends.own_log import FrontEndOwnLog
from kvshim.node.front_ends.peers import FrontEndLink, FrontEndLog
from kvshim.node.front_ends.timelines import save_timelines
from kvshim.node.startup.own_log import OwnLog
from kvshim.pb.kvshim.command_pb2 import HistoryLostRequest
from kvshim.pki.self_signed_tls import SelfSignedTls
from kvshim.recovery.repairs.set_aside import copies_in
from kvshim.store.apply.commands import Command
from kvshim.store.mvcc.revision_jump import first_revision
from kvshim.store.mvcc.store import Store
from pglog.database import Database
from pglog.identity import WalTimeline
from pglog.options import DatabaseNotes, FrontEnd, PostgresHooks, PostgresOptions, Replacement
from pglog.wire import CALL_BYTES_MAX
from raft.interface import LogError
from raft.options import NodeHooks
from raft.transport import Hello, PeerCertificate, TransportOptions
from raft.transport.sockets import WILDCARDS
from raft.types import MemberId, SnapshotCancelled

REASONS_MAX: Final = 16
"""The number of different reasons that are logged in one outage."""


class FrontEndNode:
    """One front end's log, its list of members, and its own row in the database."""

    def __init__(
        self, config: Config, directory: Path, database: Database, cache: Cache, logger: Logger
    ) -> None:
        self.member_id = MemberId(randbits(63) | 1)
        self._host = database.local_host or own_host()
        self._is_host_detected = not flags_name_host(config)
        self.config = with_peer_address(config, self._host)
        self._directory = directory
        self._database = database
        self._cache = cache
        self._logger = logger
        self._tls = SelfSignedTls(self.member_id)
        self._outage = Outage(partial(copies_in, directory))
        self._logged_reasons: set[str] = set()
        self._registry: FrontEndRegistry | None = None
        self._info = FrontEndInfo(
            name=gethostname() if config.name == "default" else config.name,
            peer_urls=(),
            client_urls=tuple(map(str, config.advertise_client_urls)),
            certificate=self._tls.certificate,
            format_version=FORMAT_VERSION,
            failure_domain=config.failure_domain,
        )

    def open_registry(self, proposer: Proposer) -> FrontEndRegistry:
        """Create the member list, which mirrors the database."""
        self._registry = FrontEndRegistry(self.member_id, proposer)
        self._registry.set_front_ends({self.member_id: self._info})
        return self._registry

    def _new_log(self, hooks: NodeHooks) -> FrontEndLog:
        store = self._cache.store
        return FrontEndLog(
            self._database,
            member_id=self.member_id,
            info=self._info.encode(),
            directory=self._directory,
            last_term=lambda: store.applied_term,
            options=PostgresOptions(hold_seconds=request_timeout_seconds(self.config.election_ms)),
            hooks=hooks,
            postgres_hooks=PostgresHooks(
                on_front_ends=self._set_front_ends,
                on_database=self._report_outage,
                on_history_lost=self._report_lost_history,
                on_server=self._report_server,
                on_notes=self._report_notes,
                on_snapshot=self._report_growth,
                on_no_space=lambda: self._cache.invalidate_if_safe(self._database.stamp.history),
                on_snapshot_skipped=self._report_skipped,
                before_replacing=self._before_replacing,
                has_unannounced_loss=self._cache.has_unannounced_loss,
                lost_history_command=partial(lost_history_command, store),
            ),
            fitness=CacheFitness(
                self.member_id,
                self._directory,
                lambda: store.applied_index,
                self._outage,
                self._logger,
            ),
            infos=lambda: self._known.infos,
            outage=self._outage,
            logger=self._logger,
        )

    def open_log(self, hooks: NodeHooks) -> OwnLog:
        """Create the log without starting it."""
        self._database.timelines.on_change(partial(self._record_timelines, hooks.on_fatal))
        log = self._new_log(hooks)
        return FrontEndOwnLog(
            log,
            link=FrontEndLink(log, self._describe, self._new_host),
            transport=TransportOptions(
                self._directory,
                server_tls=self._tls.server,
                client_tls=self._tls.client,
                authorize=self._authorize,
                call_bytes_max=CALL_BYTES_MAX,
            ),
            outage=self._outage,
            database=self._database,
            cache=self._cache,
            on_fatal=hooks.on_fatal,
        )

    def _authorize(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        return self._known.authorize(certificate, hello)

    @property
    def _known(self) -> FrontEndRegistry:
        assert self._registry is not None
        return self._registry

    def _describe(self, addresses: Sequence[tuple[str, int]]) -> bytes:
        """The row of this front end, which listens at these addresses."""
        urls = self.config.initial_advertise_peer_urls
        if not self.config.advertise_peer_urls_given:
            urls = tuple(
                Url(Scheme.HTTPS, self._advertised_host(host), port) for host, port in addresses
            )
            is_random = any(url.port == 0 for url in self.config.listen_peer_urls)
            self._info = replace(self._info, has_random_port=is_random)
        self._info = replace(self._info, peer_urls=tuple(map(str, urls)))
        self._known.set_front_ends({**self._known.infos, self.member_id: self._info})
        return self._info.encode()

    def _new_host(self) -> str:
        """This machine's address towards the database, if it has lost the advertised one."""
        urls = self._info.peer_urls
        if not (self._is_host_detected and urls and is_gone(parse_url(urls[0]).host)):
            return ""
        host = self._database.local_host or own_host()
        return "" if is_gone(host) or Url(Scheme.HTTPS, host, 0).is_local else host

    def _advertised_host(self, host: str) -> str:
        """The host by which others reach an address that this node listens on."""
        return self._host if host in WILDCARDS else host

    def _set_front_ends(self, front_ends: Sequence[FrontEnd]) -> None:
        """Set the live front ends. Rows that this version cannot read are left out."""
        infos: dict[int, FrontEndInfo] = {self.member_id: self._info}
        for one in front_ends:
            with suppress(ValueError):
                infos.setdefault(MemberId(one.id), FrontEndInfo.decode(one.info))
        self._tls.trust(info.certificate for info in infos.values())
        self._known.set_front_ends(infos)

    def _record_timelines(self, end: Callable[[LogError], None], _: WalTimeline) -> None:
        try:
            save_timelines(self._directory, self._database.timelines)
        except (StartupError, StorageError) as error:
            end(LogError(f"cannot record the database's timeline: {error}"))

    def _before_replacing(self, new: Replacement) -> None:
        try:
            self._cache.before_replacing(new.file, new.index, is_ahead=new.is_ahead)
        except ScanCancelled as cancelled:
            raise SnapshotCancelled(str(cancelled)) from None
        except (StartupError, StorageError) as error:
            raise LogError(str(error)) from None

    def _report_skipped(self, reason: str) -> None:
        place = "the newest snapshot in PostgreSQL"
        self._logger.error(LogEvent.DAMAGE_FOUND, place=place, reason=reason)

    def _report_outage(self, reason: str) -> None:
        """Log each reason once in an outage: the cause is often found after the first symptom."""
        self._outage.observe(reason)
        if not reason:
            self._logged_reasons.clear()
            self._logger.info(LogEvent.DATABASE_BACK)
        elif reason not in self._logged_reasons and len(self._logged_reasons) < REASONS_MAX:
            self._logged_reasons.add(reason)
            self._logger.warn(LogEvent.DATABASE_AWAY, reason=reason)

    def _report_server(self, address: str, timeline: WalTimeline) -> None:
        self._logger.info(
            LogEvent.DATABASE_SERVER,
            address=address,
            system_identifier=timeline.system,
            timeline=timeline.number,
        )

    def _report_notes(self, notes: DatabaseNotes) -> None:
        hidden = (
            (notes.hides_system, SYSTEM_HIDDEN),
            (notes.hides_timeline, TIMELINE_HIDDEN),
            (notes.hides_start_time, START_TIME_HIDDEN),
        )
        causes = [cause for is_hidden, cause in hidden if is_hidden]
        if notes.missing_rights:
            causes.append(missing_rights(notes.missing_rights))
        causes += (
            [locked_out(notes.lockout)] if notes.lockout else map(server_refuses, notes.refusals)
        )
        for cause in causes:
            if cause not in self._outage.limitations:
                self._logger.warn(LogEvent.DATABASE_LIMITED, reason=cause.sentence)
        self._outage.limitations = causes

    def _report_growth(self, reason: str) -> None:
        before, self._outage.growth_reason = self._outage.growth_reason, reason
        if reason and not before:
            self._logger.warn(LogEvent.LOG_GROWS, reason=reason)
        elif before and not reason:
            self._logger.info(LogEvent.LOG_CUT)

    def _report_lost_history(self, sentence: str) -> None:
        self._logger.error(LogEvent.HISTORY_LOST, reason=sentence)
        self._outage.lost_history(sentence)


def lost_history_command(store: Store) -> bytes:
    """The command that raises the revision. `store` must have applied the whole log."""
    with store.read() as view:  # `store.revision` is set a moment after the applied index
        revision = view.revision
    known = max(revision, store.lost_revision)
    revisions = first_revision(known, int(time.time() * 1000)) - revision
    return Command("history_lost", HistoryLostRequest(revisions=revisions)).encode()


def with_peer_address(config: Config, host: str) -> Config:
    """The configuration with a peer URL: the flags', or else any free port on this host."""
    if config.peer_urls_given:
        return config
    url = Url(Scheme.HTTPS, host, 0)
    return replace(config, listen_peer_urls=(url,), peer_urls_given=True)
