"""Import from files and directories, whose kind is detected."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.node.importing.importer import KINE_LIMITS, WATCH_SECONDS, Importer, kine_versions
from kvshim.node.importing.members import load_dqlite_members, load_etcd_members
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.node.importing.own_store import commit_running_node, load_own_store
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.kine import KineDatabase, is_sqlite
from kvshim.store.backend.raw_pages import has_damaged_wal
from kvshim.store.backend.saved_store import is_store
from kvshim.store.exchange.archives import is_archive, unpack
from kvshim.store.exchange.buckets import InvalidEtcdFile
from kvshim.store.exchange.dqlite.dbctl import NO_REVISIONS, convert_backup, is_dbctl_backup
from kvshim.store.exchange.dqlite.directory import is_dqlite_directory
from kvshim.store.exchange.etcd_dir import has_digest, open_etcd_file
from kvshim.store.exchange.second_read import find_write
from kvshim.store.mvcc.store import Store
from raft.paths import exists, is_dir

_SAFE_BUMP: Final = 1_000_000_000
"""Three years of ten writes a second."""

_NO_KINE_WAL: Final = (
    "No state.db-wal was read. If state.db was copied, packed or piped without that file, the"
    " latest writes are missing: import the original, or a copy of both files."
)
"""Not a warning, since a cleanly closed database and a `.backup` look the same."""


def import_files(
    sources: Sequence[Path],
    data_dir: Path,
    options: ImportOptions,
    finish: Callable[[Store], None] = lambda _store: None,
) -> ImportReport:
    """Make a new data directory from one file, or from directories of one cluster's members.

    `finish` may change the store before a node can start on it. Raises `KvshimError`.
    """
    _require_members(sources)
    given = source = sources[0]
    if source.is_symlink() and is_sqlite(source):
        given = source = source.resolve()  # its WAL is next to the target

    def find_store(scratch: Path) -> Path | None:
        nonlocal source
        if not is_dbctl_backup(source) and is_archive(source):
            with options.progress("Unpacking"):
                unpack(source, scratch)
            source = scratch
        if not is_store(source):
            return None
        commit_running_node(source)
        return source

    def fill(store: Store, scratch: Path) -> ImportReport:
        importer = Importer(store, options)
        if is_dbctl_backup(given):
            _load_dbctl_backup(source, importer, scratch)
        elif any(map(is_dqlite_directory, sources)):
            load_dqlite_members(sources, importer, scratch)
        elif is_sqlite(source / "state.db") and not any(source.glob("**/snap/db")):
            raise KvshimError(
                f"{source} is a directory: to import kine's file, pass {source}/state.db"
            )
        elif is_dir(source):
            load_etcd_members(sources, importer)
        elif is_store(source):
            load_own_store(source, given, importer)
        elif is_sqlite(source):
            importer.load_kine(source, KINE_LIMITS)
            if not exists(wal_of(source)):
                importer.notes.append(_NO_KINE_WAL)
            if source is given:
                _check_kine_file(source, importer)
        else:
            _load_snapshot(source, given, importer)
        finish(store)
        return importer.finish()

    try:
        return make_data(data_dir, fill, find_store=find_store)
    except KvshimError as error:
        if source is given:
            raise
        raise InvalidEtcdFile(str(error).replace(str(source), f"{given}, unpacked,")) from error


def _require_members(sources: Sequence[Path]) -> None:
    if len(sources) == 1:
        return
    for source in sources:
        if not is_dir(source) or is_dbctl_backup(source):
            raise KvshimError(
                f"{source} is not a member's directory: pass one file, or the directories of one"
                " cluster's members"
            )


def _load_dbctl_backup(path: Path, importer: Importer, scratch: Path) -> None:
    bump = importer.options.bump_revision
    will_serve = importer.options.checks in WATCH_SECONDS
    if will_serve and bump is not None and bump < _SAFE_BUMP:
        problem = (
            f"{path} has no revisions, so with --bump-revision={bump} clients could see the"
            " revision go backwards and miss changes: omit --bump-revision"
        )
        if bump == 0:
            raise KvshimError(problem)
        importer.warn(problem)
    with importer.options.progress("Unpacking") as advance:
        convert_backup(path, scratch, advance)
    importer.load_kine(scratch, NO_REVISIONS)
    importer.has_source_revisions = False


def _load_snapshot(path: Path, name: Path, importer: Importer) -> None:
    with open_etcd_file(path, skip_hash_check=importer.options.skip_hash_check) as file:
        importer.load_etcd(file)
    if not has_digest(path):
        importer.warn(
            f"{name} is the store of one etcd member without its WAL, so it may lack the latest"
            " writes: import a snapshot, or the data directories of all members"
        )


def _check_kine_file(path: Path, importer: Importer) -> None:
    def later_write() -> str:
        with KineDatabase.open(path) as kine:
            if kine.revision() == importer.store.revision:
                return ""
            return find_write(kine_versions(kine.rows(kine.indexed_keys())), importer.store)

    if has_damaged_wal(path):
        importer.warn(
            f"{path}-wal is damaged, so the writes after revision {importer.store.revision} cannot"
            " be read: if it is a copy, stop kine and copy both files again"
        )
    importer.watch(path, later_write)
