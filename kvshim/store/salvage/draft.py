"""Writes the new store: copies the chosen rows, applies the log, compacts, and checks."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

from kvshim.base.files import create_private
from kvshim.store.apply.auth import load_auth
from kvshim.store.apply.members import members_of
from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend import schema
from kvshim.store.backend.opening import open_or_create
from kvshim.store.backend.session import Session
from kvshim.store.backend.statements import INSERT_ENDED, INSERT_LIVE, INSERT_VERSIONS
from kvshim.store.backend.version_ids import first_id
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.scrub import Scrub
from kvshim.store.mvcc.store import Store
from kvshim.store.salvage.findings import SalvageFindings
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.replaying import doubt_unshown_writes, replay_tail
from kvshim.store.salvage.report import LossKind, Report, SalvageError
from kvshim.store.salvage.users import AUTH_LOSSES


def write_draft(
    path: Path, found: SalvageFindings, root_hash: bytes, progress: SalvageProgress
) -> Report:
    """Returns the final price. The file is not synced."""
    options = replace(found.old.source.options, is_durable=False, has_journal=True)
    create_private(path).close()
    with closing(open_or_create(path, options)) as draft:
        draft.run(sql.BEGIN_BULK)
        _copy_keys(draft, found, progress)
        _copy_small_tables(draft, found)
        draft.run(sql.END_BULK)
    found.old.require_unchanged()
    with opened_store(path, options) as store:
        if found.users:
            with store.write() as batch:
                found.users.write(batch, root_hash)
        replay_tail(store, found.log, found.price)
        _settle_losses(store, found, root_hash)
        _sweep_and_check(store, found.versions, progress)
        with store.read() as view:
            if not found.position.is_known:
                doubt_unshown_writes(view, found.log, found.price)
            if found.old.ignores_wal and not load_auth(view).enabled:
                # The WAL has only the latest changes, and the log may be missing.
                text = "authentication is off in this copy: turn it on again if it was on"
                found.price.warn(LossKind.SETTING, text)
            members = tuple(members_of(view))
        return replace(
            found.report(),
            keys_kept=store.count_keys(),
            index=store.applied_index,
            term=store.applied_term,
            revision=store.revision,
            members=members,
        )


def _copy_keys(draft: Session, found: SalvageFindings, progress: SalvageProgress) -> None:
    for done, version in enumerate(found.seen.kept_versions()):
        draft.run(INSERT_VERSIONS.of(1), version)
        if version.deleted:
            draft.run(INSERT_ENDED.of(1), (version.key, version.create_id, version.id))
        progress.at(done, found.versions)
    draft.many(INSERT_LIVE.of(1), found.seen.rows(sql.PRESENT))
    progress.end_phase()


def _copy_small_tables(draft: Session, found: SalvageFindings) -> None:
    at = found.position
    draft.run(schema.write_format_version(found.old.format_version))
    draft.run(schema.WRITE_STATE, (at.revision, at.compact_revision, at.index, at.term))
    draft.run(schema.WRITE_COMPACTION, (at.compact_revision, first_id(at.compact_revision + 1)))
    draft.many(schema.PUT_META, found.meta.items())
    draft.many(schema.PUT_ALARM, found.alarms)
    draft.many(schema.PUT_LEASE, found.leases)


def _settle_losses(store: Store, found: SalvageFindings, root_hash: bytes) -> None:
    """Each of these steps would have changed the effect of logged commands."""
    with store.write() as batch:
        found.seen.scratch.run(sql.CLEAR_PRESENT)
        found.seen.scratch.many(sql.NOTE_LOST, batch.iterate(sql.KEYS_WITHOUT_VERSION, ()))
        batch.keys.run(sql.DELETE_WITHOUT_VERSION)
        if not found.keeps_history and batch.compact_revision < batch.revision:
            batch.compact(batch.revision)
        if found.users and found.price.has_lost(*AUTH_LOSSES):
            found.users.settle_losses(batch, root_hash)


def _sweep_and_check(store: Store, versions: int, progress: SalvageProgress) -> None:
    while store.run_upkeep():
        progress.at(0, versions)
    scrub = Scrub(store, lambda checked: progress.at(checked, versions))
    while not scrub.finished:
        if damage := scrub.step():
            raise SalvageError(f"the rebuilt store is damaged too: {damage[0].reason}")
    progress.end_phase()
