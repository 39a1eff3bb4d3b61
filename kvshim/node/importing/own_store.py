"""Import from a kv-N.db. It is copied page by page, so its checksums replace the second read."""

import re
import time
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.layout.predecessors import predecessors_after
from kvshim.base.advice import under, with_steps
from kvshim.base.errors import KvshimError, StorageError
from kvshim.cluster.operator.admin_socket import ask_to_commit
from kvshim.cluster.operator.missing_writes import is_cache, missing_writes
from kvshim.cluster.operator.newest_data import AFTER_A_PAIR, PARTNER_MAY_BE_AHEAD
from kvshim.node.importing.importer import Importer
from kvshim.node.importing.options import ImportChecks
from kvshim.recovery.comparison.data_survey import compare_now
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import read_local
from kvshim.recovery.offline.new_cluster import leave_old_cluster
from kvshim.recovery.offline.offline_member import check_log_beside
from kvshim.store.apply.members import tie_breaker_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import Began, read_member
from kvshim.store.backend.own_files import REBUILD_DRAFT, SET_ASIDE, STORE
from kvshim.store.backend.paged_reader import store_in
from kvshim.store.backend.saved_store import saved_revision
from kvshim.store.exchange.load import summary
from kvshim.store.mvcc.integrity_check import find_damage
from raft.paths import exists

_COMMIT_SECONDS_MAX: Final = 10.0


def commit_running_node(store: Path) -> bool:
    """Have the node that uses this kv-N.db, if any, commit its open transaction.

    Returns True if there is such a node, and it follows a leader.
    """
    if reply := ask_to_commit(store.parent, _COMMIT_SECONDS_MAX):
        return reply.has_leader and not reply.is_spare and store == store_in(store.parent)
    return False


def load_own_store(source: Path, name: Path, importer: Importer) -> None:
    """Convert the importer's store, which is a copy of `source`. The user passed `name`."""
    store = importer.store

    def later_write() -> str:
        commit_running_node(source)
        revision = saved_revision(source)
        return "" if revision == store.revision else f"it is now at revision {revision}"

    _check_complete(source, name, importer)
    versions = summary(store).versions
    with importer.options.progress("Checking") as advance:
        if damage := find_damage(store, lambda done: advance(done, versions)):
            raise StorageError(
                f"the store is damaged ({damage}): copy it from a stopped node, or copy its -wal "
                "file along with it. Without an intact copy, follow "
                "docs/recovery.md#without-the-log"
            )
    with store.write() as batch:
        if tie_breaker_of(batch).enabled and importer.options.checks is not ImportChecks.NONE:
            importer.notes += AFTER_A_PAIR
        leave_old_cluster(batch, predecessors_after(batch, int(time.time() * 1000)))
        batch.set_applied(0, store.applied_term)  # no later cluster may use a lower term
    if exists(wal_of(source)):  # as long as a node has the store open
        importer.watch(source, later_write)


def _check_complete(source: Path, name: Path, importer: Importer) -> None:
    """Refuse the store or warn of it, if it may lack acknowledged writes."""
    store, accepts_loss = importer.store, importer.options.accept_lost_entries
    if accepts_loss and REBUILD_DRAFT.fullmatch(source.name):
        return  # the price of the salvage has said so
    try:
        check_log_beside(source, store)
    except KvshimError as error:
        if not accepts_loss:
            raise KvshimError(
                f"{error.finding}. To import {name} without the writes that are only in its log,"
                f" pass {importer.options.loss_option}"
            ).with_advice(error.steps) from error
        importer.warnings.append(
            f"left out the entries after {store.applied_index}: only the log next to"
            f" {source} had them"
        )
        return
    if commit_running_node(source):
        return  # the watch for writers finds what the copy lacks
    with store.read() as view:
        if is_cache(view) and re.fullmatch(SET_ASIDE, source.name):
            return  # it was kept for writes that the database lacks
        missing = missing_writes(source, view, store.applied_index, store.applied_term)
    if missing is None:
        return
    warning = with_steps(replace(missing, path=name).finding, missing.steps)
    if accepts_loss:
        importer.warnings.append(warning)
    else:
        importer.warn(warning)


def newer_data_warnings(source: Path) -> list[str]:
    """Compare the store of a stopped member with the other members and the backups."""
    if not STORE.fullmatch(source.name):
        return []
    with suppress(KvshimError):  # the import reports what is wrong with its source
        if (note := read_member(source.parent)) is None or note.began is Began.CACHE:
            return []
        with closing(DataDir.open(source.parent)) as directory:
            found = compare_now(read_local(gather(directory)), NodeSetup.recorded(source.parent))
        if newer := [other.title for other in found.ahead_of_this_node]:
            steps = under("if you want that data too", find_newest_data(found.here))
            return [with_steps(f"{source} lacks data of {' and '.join(newer)}", steps)]
        return [*found.unchecked, *[PARTNER_MAY_BE_AHEAD] * found.is_pair]
    return []
