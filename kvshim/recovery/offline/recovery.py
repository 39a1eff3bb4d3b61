"""`kvshim recover` creates a one-member cluster after the old one has permanently lost quorum.

The steps are idempotent. One transaction of raft.db is the *commit point*: before it the data
belongs to the old cluster, after it to the new one. `recover.json` in the data directory shows that
a recovery is in progress. If it is interrupted before the commit point, nothing has changed; after
that it must be finished before the node starts. The old store is never written to: the rest of the
log is applied to a copy, the next generation. For a damaged store, the caller brings a salvaged
draft instead. Either must pass the whole check before the commit point.

All entries of the log are kept, including those that are not known to be committed: the lost
majority may have acknowledged them. The calling thread owns everything; the data directory is
locked.
"""

import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.backup.layout.predecessors import predecessors_after
from kvshim.base.errors import KvshimError, MemberNotFound, os_errors_as
from kvshim.base.files import publish, rename_durably, sync
from kvshim.cluster.joining.admission import hosts_of
from kvshim.cluster.membership.identity import new_cluster_id
from kvshim.cluster.membership.joined import JOINED_NAME, Joined
from kvshim.pb.etcd.rpc_pb2 import CORRUPT
from kvshim.pki.certificates import key_pem, make_csr, new_key
from kvshim.pki.files import Pki
from kvshim.recovery.directory.recovery_plan import RecoveryPlan, forget_plan
from kvshim.recovery.offline.new_cluster import leave_old_cluster
from kvshim.recovery.offline.offline_member import (
    OfflineMember,
    RecoverError,
    check_log_matches_store,
    find_log_damage,
    opened_log,
    store_in_use,
)
from kvshim.recovery.offline.salvage_draft import SalvageDraft
from kvshim.recovery.repairs.log_damage import drop_damaged_entries
from kvshim.store.apply.members import members_of, store_cluster
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.disk_reserve import existing, require_space
from kvshim.store.backend.files import remove_database, side_files, wal_of
from kvshim.store.backend.kept_files import (
    backup_name,
    copy_exactly,
    copy_readable,
    draft_of,
    duplicate,
    make_folders,
    missing_in,
)
from kvshim.store.backend.last_backup import BackupRecord, record_backup
from kvshim.store.backend.member_file import MEMBER_NAME, Began, MemberNote, change_member
from kvshim.store.backend.own_files import (
    NEW_PKI,
    REBUILD_DRAFT,
    UNFINISHED_RECOVERY,
    list_files,
    remove_own,
)
from kvshim.store.backend.repairs import Part, end_repair
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.revision_jump import first_revision, skip_revisions
from kvshim.store.mvcc.store import Store
from raft.interface import Index, LogError
from raft.paths import exists
from raft.storage.entry_file import entries_path
from raft.storage.log_storage import LogStorage

_CHUNK_BYTES: Final = 4 << 20

type OnStep = Callable[[str], None]


def accept_lost_wal(data_dir: DataDir) -> None:
    """Accept the loss of a sole member's WAL, if its store is intact. Raises `KvshimError`."""
    change_member(data_dir.path, lambda old: replace(old, lost_wal="", running=False))


def make_room(data_dir: DataDir, offline: OfflineMember, backups: Path) -> None:
    """Remove the drafts of an interrupted recovery. Raises `StorageError` without enough space."""
    earlier = RecoveryPlan.load(data_dir.path)  # interrupted before its commit point
    with os_errors_as(RecoverError, f"cannot write {data_dir.path}"):
        if earlier is not None and earlier.generation != offline.generation:
            remove_database(data_dir.generation_path(earlier.generation))
        remove_own(data_dir.path, UNFINISHED_RECOVERY, REBUILD_DRAFT)
    _check_free_space(data_dir, offline.generation, backups)


def recover(
    data_dir: DataDir,
    offline: OfflineMember,
    backups: Path,
    on_step: OnStep,
    *,
    new_ca: bool = False,
    salvaged: SalvageDraft | None = None,
) -> RecoveryPlan:
    """Run all steps. Raises `KvshimError`; before the commit point the data is then unchanged."""
    if salvaged is None:  # otherwise that came before the draft
        make_room(data_dir, offline, backups)
    plan = RecoveryPlan(
        old_cluster_id=offline.cluster_id,
        cluster_id=new_cluster_id(),
        member_id=offline.member.id,
        generation=max({offline.generation, *data_dir.generations()}) + 1,
        backup=str(backup_name(backups)),
        new_ca=new_ca,
    )
    back_up(data_dir, plan, on_step, salvaged)
    plan.save(data_dir.path)  # from here on, a start detects the recovery
    drop_damage(data_dir, on_step)
    build_store(data_dir, plan, on_step, salvaged)
    commit(data_dir, plan, on_step)
    finish(data_dir, plan, on_step)
    return plan


def finish(data_dir: DataDir, plan: RecoveryPlan, on_step: OnStep) -> None:
    """Run the steps after the commit point, also after an interruption. Raises `KvshimError`."""
    renew_certificate(data_dir, plan, on_step)
    end(data_dir, plan)


# -- the steps, in order


def back_up(
    data_dir: DataDir, plan: RecoveryPlan, on_step: OnStep, salvaged: SalvageDraft | None
) -> None:
    """Copy the databases. Nothing writes to them while the directory is locked."""
    target = Path(plan.backup)
    draft = draft_of(target)
    store_path = store_in_use(data_dir)
    may_be_unreadable = [entries_path(data_dir.raft_path)]
    if salvaged is not None:
        may_be_unreadable += [store_path, wal_of(store_path)]
    unused_stores = _unused_stores(data_dir, store_path)
    try:
        changed = {folder.parent for folder in target.parents if not exists(folder)}
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for folder in sorted({data_dir.path, *changed}):
            sync(folder)
        draft.mkdir(mode=0o700)
        _copy_member(data_dir, store_path, draft, may_be_unreadable)
        duplicate(unused_stores, draft, _copy_unused)
        if salvaged is not None:
            salvaged.save_losses(draft)
        publish(draft, target)
    except OSError as error:
        raise RecoverError(
            f"cannot save a backup in {target.parent}: {error.strerror or error}"
        ) from error
    finally:
        shutil.rmtree(draft, ignore_errors=True)
    if salvaged is None:  # a damaged copy does not count as the last backup
        with opened_store(store_path) as store:
            record = BackupRecord(time.time(), "recover", str(target.absolute()), store.revision)
        record_backup(data_dir.path, record)
    on_step(f"Saved a copy of the original data in {target}.")
    for unused in unused_stores:
        on_step(f"That copy includes {unused.name}, which the new cluster does not use.")


def drop_damage(data_dir: DataDir, on_step: OnStep) -> None:
    """Truncate the log at the first damaged entry that the store has not applied."""
    if find_log_damage(data_dir):
        try:
            drop_damaged_entries(data_dir.raft_path, store_in_use(data_dir))
        except LogError as error:
            raise RecoverError(str(error)) from error
        on_step("Discarded the damaged part of the log.")


def build_store(
    data_dir: DataDir, plan: RecoveryPlan, on_step: OnStep, salvaged: SalvageDraft | None
) -> None:
    """Build the next generation: a copy with all of the log applied, and one member."""
    path = data_dir.generation_path(plan.generation)
    try:
        with opened_log(data_dir) as log:
            if salvaged is None:
                with opened_store(data_dir.generation_path(log.generation)) as old:
                    old.copy(path, lambda _: None)
                sync(path)
                sync(path.parent)
            else:
                _rename(salvaged.path, path)
            with opened_store(path) as store:
                check_log_matches_store(log.path, log.first_index, log.last_index, store)
                replay(log, store)
                skipped_from = store.revision
                _start_new_cluster(store, plan)
                revision = store.revision
                if salvaged is not None:
                    with store.write() as batch:
                        batch.alarm_delete(plan.member_id, CORRUPT)
                _check_new_store(store, log.last_index)
                if not store.backend.checkpointer.truncate():
                    raise RecoverError(f"another process is reading {path}: stop it and try again")
    except BaseException:
        with suppress(OSError):  # the next start tries again
            remove_database(path)
        raise
    on_step(
        f"Applied the log up to entry {log.last_index} (revision {skipped_from}). The new cluster "
        f"starts at revision {revision}; all earlier revisions are compacted."
    )


def commit(data_dir: DataDir, plan: RecoveryPlan, on_step: OnStep) -> None:
    """Switch the log to the new cluster and store. This one transaction is the commit point."""
    with opened_log(data_dir) as log:
        log.start_new_cluster(plan.cluster_id, generation=plan.generation)
    on_step(f"This node is now the only member of the new cluster {plan.cluster_id:x}.")


def renew_certificate(data_dir: DataDir, plan: RecoveryPlan, on_step: OnStep) -> None:
    """Issue a certificate for the new cluster, if the old one had its own CA.

    The CA can be kept, because none of its old certificates names the new cluster.
    """
    pki = Pki.of(data_dir.path)
    new_pki = Pki(pki.folder.with_name(pki.folder.name + ".new"))
    if not pki.exists():
        if new_pki.exists():  # interrupted between the two renames
            _rename(new_pki.folder, pki.folder)
        return
    if pki.owner()[0] == plan.cluster_id:
        return
    with (
        opened_log(data_dir) as log,
        opened_store(data_dir.generation_path(log.generation)) as store,
        store.read() as view,
    ):
        hosts = [host for member in members_of(view) for host in hosts_of(member)]
    reason = why_new_ca(pki, requested=plan.new_ca)
    if not reason and (authority := pki.authority()) is not None:
        key = new_key()
        certificate = authority.issue(
            make_csr(key), plan.cluster_id, plan.member_id, hosts, time.time()
        )
        pki.keep_certificate(key_pem(key), certificate, authority.certificate_der)
        return
    with suppress(OSError):
        remove_own(data_dir.path, NEW_PKI)
    new_pki.found(plan.cluster_id, plan.member_id, hosts, time.time())
    old = pki.folder.with_name(f"pki.{plan.old_cluster_id:x}")
    others = [name for name in list_files(data_dir.path).foreign if name.startswith("pki/")]
    _rename(pki.folder, old)
    _rename(new_pki.folder, pki.folder)
    for name in others:  # the operator's own files, which flags may name
        _rename(old / name.removeprefix("pki/"), data_dir.path / name)
    on_step(f"Created a new CA for the cluster, {reason}.")


def why_new_ca(pki: Pki, *, requested: bool) -> str:
    """Say why a recovery replaces the cluster's own CA; return nothing if it keeps it."""
    if requested:
        return "as requested"
    if (authority := pki.authority()) is None:
        return "because the old CA's key is missing (only voters have it, and no backup does)"
    return "because the old CA has expired" if authority.has_expired(time.time()) else ""


def end(data_dir: DataDir, plan: RecoveryPlan) -> None:
    """Remove the old store, and the records of the old cluster and of the recovery."""
    if (joined := Joined.load(data_dir.path)) is not None:
        alone = replace(joined, cluster_id=plan.cluster_id, member_id=plan.member_id, members=())
        alone.save(data_dir.path)
    begun = MemberNote(plan.cluster_id, plan.member_id, plan.generation, began=Began.RECOVERED)
    change_member(
        data_dir.path,
        lambda old: replace(
            begun, setup=old.setup, detected_peer_urls=old.detected_peer_urls, unknown=old.unknown
        ),
    )
    with os_errors_as(RecoverError, "cannot remove the old store"):
        for generation in data_dir.generations() - {plan.generation}:
            remove_database(data_dir.generation_path(generation))
    for part in Part:
        end_repair(data_dir.path, part, "the operator recovered a new cluster from this node")
    forget_plan(data_dir.path)


# -- helpers


def replay(log: LogStorage, store: Store) -> None:
    """Apply the entries that the store lacks, as a running node does. Raises `KvshimError`."""
    while store.applied_index < log.last_index:
        entries = log.entries(Index(store.applied_index + 1), log.last_index, _CHUNK_BYTES)
        try:
            Replay(store).apply(entries)
        except KvshimError as error:
            raise RecoverError(f"cannot apply the log: {error}") from error


def _start_new_cluster(store: Store, plan: RecoveryPlan) -> None:
    now_ms = int(time.time() * 1000)
    with store.write() as batch:
        store_cluster(batch, plan.old_cluster_id)  # a store of 0.1.0 does not name its cluster
        try:
            leave_old_cluster(batch, predecessors_after(batch, now_ms), survivor=plan.member_id)
        except MemberNotFound:
            raise RecoverError(
                "the last entries of the log remove this member from the cluster: recover from a "
                "different member"
            ) from None
        store_cluster(batch, plan.cluster_id)
        # The lost members may have used later revisions.
        skip_revisions(batch, first_revision(batch.revision, now_ms) - batch.revision)


def _check_new_store(store: Store, last_index: Index) -> None:
    """Raise `RecoverError` unless the store is complete and intact. The commit discards the log."""
    if store.applied_index != last_index:
        raise RecoverError(
            f"the new store ends at entry {store.applied_index} instead of {last_index}, so it was"
            " not used: this is a bug in kvshim, please report it"
        )
    if damage := find_damage(store):
        raise RecoverError(
            f"the new store fails the check ({damage}), so it was not used: check this machine's"
            " disk and memory, and try again"
        )


def _check_free_space(data_dir: DataDir, generation: int, backups: Path) -> None:
    """Raise `StorageError` if a disk lacks the space for the copies."""
    store = data_dir.generation_path(generation)
    log_bytes, store_bytes = _size(data_dir.log_files()), _size([store, *side_files(store)])
    # The log's tail goes into the copy of the store, and into its WAL before that.
    wanted = {data_dir.path: store_bytes + 2 * log_bytes}
    folder = existing(backups)
    same = folder.stat().st_dev == data_dir.path.stat().st_dev
    there = data_dir.path if same else folder
    unused_bytes = sum(_size([path, wal_of(path)]) for path in _unused_stores(data_dir, store))
    wanted[there] = wanted.get(there, 0) + store_bytes + log_bytes + unused_bytes
    for path, wanted_bytes in wanted.items():
        holds_copy = ", or pass --backup-dir with a folder on another disk" * (path == there)
        require_space(path, wanted_bytes, instead=holds_copy)


def _size(files: Sequence[Path]) -> int:
    return sum(file.stat().st_size for file in files if exists(file))


def _unused_stores(data_dir: DataDir, in_use: Path) -> list[Path]:
    """List the stores that the log does not name. One may be a lost leader's only snapshot."""
    stores = {data_dir.generation_path(generation) for generation in data_dir.generations()}
    return sorted(filter(exists, stores - {in_use}))


def _copy_member(
    data_dir: DataDir, store: Path, folder: Path, may_be_unreadable: Sequence[Path]
) -> None:
    """Copy the databases, JSON files and certificates. No backup contains the CA key."""

    def copy(file: Path, kept: Path) -> None:
        (copy_readable if file in may_be_unreadable else copy_exactly)(file, kept)

    files = [*data_dir.log_files(), store, *side_files(store)]
    files += [data_dir.path / JOINED_NAME, data_dir.path / MEMBER_NAME]
    duplicate([file for file in files if not file.name.endswith("-shm")], folder, copy)
    pki, kept_pki = Pki.of(data_dir.path).folder, Pki.of(folder).folder
    if certificates := missing_in(kept_pki, [pki / "ca.crt", pki / "node.pem"]):
        make_folders(kept_pki)
        duplicate(certificates, kept_pki, copy_exactly)


def _copy_unused(file: Path, kept: Path) -> None:
    try:
        copy_exactly(file, kept)
    except OSError as error:
        raise RecoverError(
            f"cannot back up {file} ({error.strerror or error}), which this member does not "
            "use: move it out of the data directory, and try again"
        ) from error


def _rename(old: Path, new: Path) -> None:
    with os_errors_as(RecoverError, f"cannot rename {old}"):
        rename_durably(old, new)
