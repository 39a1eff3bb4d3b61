"""Starts a front end: connects to its database and opens its cache. Event loop.

Everything that can refuse the start comes before the first write to the database.
"""

import asyncio
import time
from typing import Final

from kvshim.base.errors import StartupError
from kvshim.base.types import ClusterID
from kvshim.config.feature_gates import COMPACT_HASH_CHECK
from kvshim.config.model import ClusterState, Config
from kvshim.logs import Logger
from kvshim.node.front_ends.cache_check import check_cache, forget_conversion, read_cache_note
from kvshim.node.front_ends.cache_rebuild import rebuild_cache
from kvshim.node.front_ends.cache_store import (
    Cache,
    has_other_history,
    invalidate_if_unreadable,
    rescue_unusable,
    unusable_state,
)
from kvshim.node.front_ends.postgres_log import FrontEndNode
from kvshim.node.front_ends.timelines import load_timelines, save_timelines
from kvshim.node.startup.own_log import Bootstrapped
from kvshim.node.startup.storage import READER_THREADS
from kvshim.node.startup.unprotected import refuse_unprotected
from kvshim.serving.transport.listeners import check_free
from kvshim.serving.transport.tls.clients import resolve_client_tls
from kvshim.store.backend.backend import BackendOptions
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import Began, MemberNote
from pglog.database import Database, EntryFate
from pglog.entries import EntryPosition
from raft.interface import Index, LogError, Term

RETRY_SECONDS: Final = 0.1
TRY_SECONDS: Final = 3.0
FIND_SECONDS_MAX: Final = 10.0
"""How long a node waits for the database before it exits with an error."""

SHARED_ALARM: Final = 0
"""The member id of the NOSPACE alarm.

Ids are new at each start, so the alarm of a front end that has exited could never be cleared. All
front ends hold the same data, so one alarm is enough.
"""


async def bootstrap_front_end(config: Config, data_dir: DataDir, logger: Logger) -> Bootstrapped:
    """Find the log in the database, and open the cache of its data.

    Raises `StartupError`, `LogError`.
    """
    # Without `--backend-batch-interval`: no log is beside a cache, which may be the last copy.
    options = BackendOptions(
        wal_bytes_max=config.wal_bytes_max,
        reader_connections=READER_THREADS,
        always_hashes=COMPACT_HASH_CHECK in config.feature_gates,
    )
    forget_conversion(data_dir)
    note = read_cache_note(data_dir) or MemberNote()
    database = await _find(config, data_dir, note)
    must_exist = config.initial_cluster_state is ClusterState.EXISTING
    while True:  # another front end may create the log first, and begin it
        check_cache(data_dir, options, database.log_id, begun=database.begun, must_exist=must_exist)
        if database.log_id:
            break
        refuse_unprotected(config)
        _check_listeners(config, data_dir, logger)
        await database.create(TRY_SECONDS)
    cluster_id = ClusterID(database.log_id)
    if database.begun:
        invalidate_if_unreadable(data_dir, options, cluster_id)
    await _rescue(data_dir, options, database, note, logger)
    rebuilt = await rebuild_cache(data_dir, options, database, logger)
    cache = Cache.open(data_dir, options, cluster_id, logger, begun=database.begun)
    cache.is_rebuilt |= rebuilt.is_replaced
    cache.rebuild_obstacle = rebuilt.obstacle
    save_timelines(data_dir.path, database.timelines, config.datastore_accept_server)
    front_end = FrontEndNode(config, data_dir.path, database, cache, logger)
    return Bootstrapped(
        storage=cache,
        member_id=front_end.member_id,
        cluster_id=cluster_id,
        config=front_end.config,
        open_log=front_end.open_log,
        open_registry=front_end.open_registry,
        alarm_id=SHARED_ALARM,
    )


async def _rescue(
    data_dir: DataDir, options: BackendOptions, database: Database, note: MemberNote, logger: Logger
) -> None:
    """Set aside a cache that is about to be removed, if it may hold writes that the log lacks."""
    state = unusable_state(data_dir, options, database.log_id)
    if state is None:
        return
    fate = EntryFate.UNKNOWN
    if state.index and database.begun:
        fate = await database.entry_fate(EntryPosition(Index(state.index), Term(state.term)))
    is_suspect = fate is EntryFate.UNKNOWN and has_other_history(note, database.stamp.history)
    if is_suspect or fate is EntryFate.LOST:
        rescue_unusable(data_dir, state, logger)


async def _find(config: Config, data_dir: DataDir, note: MemberNote) -> Database:
    """Look for the log, in short attempts. Raises `StartupError`.

    An attempt's thread outlives a node that is asked to stop, so each attempt is short. A refusal
    is retried, since the database may be in a failover.
    """
    until = time.monotonic() + FIND_SECONDS_MAX
    seen, accept = load_timelines(note.front_end), config.datastore_accept_server
    is_spent = bool(accept) and accept == note.front_end.accepted_server
    while True:
        try:
            return await Database.find(
                config.datastore_endpoint,
                schema=config.datastore_schema,
                connect_seconds=TRY_SECONDS,
                timelines=seen,
                accept="" if is_spent else accept,
                waits_for_locks=False,
            )
        except LogError as error:
            reason = str(error)
        if time.monotonic() > until:
            break
        await asyncio.sleep(RETRY_SECONDS)
    # The server with a newer timeline may be down at the next start.
    if note.began is not Began.UNKNOWN:
        save_timelines(data_dir.path, seen, accept if is_spent else "")
    if is_spent and reason.endswith(accept):
        reason += (
            ". This flag was already used with this data directory: start once without it before"
            " using it again"
        )
    raise StartupError(reason)


def _check_listeners(config: Config, data_dir: DataDir, logger: Logger) -> None:
    """Raise `StartupError` now for an address or a certificate that would fail later."""
    peers = config.listen_peer_urls if config.peer_urls_given else ()
    urls = (
        *config.listen_client_urls,
        *config.listen_client_http_urls,
        *config.listen_metrics_urls,
    )
    for url in (*urls, *peers):
        check_free(url, reuse_port=config.socket_reuse_port)
    if any(url.tls for url in urls):
        resolve_client_tls(config.client_tls, data_dir.path, urls, logger)
