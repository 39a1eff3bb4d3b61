"""Which entries of a data directory are kvshim's. Any thread.

A data directory may hold anything else: a distribution's files, a file server's snapshots, backups.
Code that deletes, moves or chowns more than one file of a fixed name gets its list here.

An entry is kvshim's if it has one of the names below and the right type, and kvshim has used the
directory before. Every command creates `lock` first, which shows that; so does the content of the
main files, in a copy without `lock`. Any other entry with such a name is a conflict, since kvshim
would overwrite or delete it.
"""

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import EtcdDataFound, StartupError, StorageError, os_errors_as
from kvshim.store.backend import schema
from kvshim.store.backend.files import wal_of
from raft.paths import exists, is_dir, is_file
from raft.snapshot_names import INCOMING, OUTGOING

LOCK_NAME: Final = "lock"

ETCD_FOLDER: Final = "member"
KEPT_ETCD_PREFIX: Final = "member.before-kvshim-"
"""etcd's folder, once it is converted or set aside. It never becomes kvshim's."""

_SQLITE: Final = "(-wal|-shm|-journal)?"

STORE: Final = re.compile(rf"kv-([1-9][0-9]*)\.db{_SQLITE}")
LOG: Final = re.compile(rf"raft\.db(-entries|{_SQLITE})")
IMPORT_DRAFT: Final = re.compile(rf"kv-import(-source)?\.db(\.packed|{_SQLITE})")
REBUILD_DRAFT: Final = re.compile(rf"kv-rebuild\.tmp(\.packed|{_SQLITE})")
MOVE_COPY: Final = re.compile(rf"kv-move\.tmp{_SQLITE}")
BACKUP_COPY: Final = re.compile(rf"backup-copy\.(old\.)?tmp(\.packed|{_SQLITE})")
NOTE: Final = re.compile(
    r"(member|joined|recover|repairs|last-backup|backup-folder|admin)\.json(\.tmp)?"
    r"|member\.keep(\.tmp)?|serve-anyway"
)
PKI: Final = re.compile("pki")
NEW_PKI: Final = re.compile(r"pki\.new")

OF_A_MEMBER: Final = (LOG, STORE, re.compile(r"kv-times(\.old)?"), NEW_PKI, PKI, NOTE)

SET_ASIDE_FOLDER: Final = "set-aside"
SET_ASIDE: Final = r"revision-[0-9]+-[0-9a-f]+\.db"

DAMAGED_FOLDER: Final = "damaged"
_DAMAGED: Final = f"{DAMAGED_FOLDER}/(store|log|notes|certificate)"

_SOCKET: Final = "admin.sock"
BACKUPS_NAME: Final = "backups"
"""`kvshim recover` puts its copies there, and operators their own."""

_RECOVERY: Final = r"backups/recover-[0-9]{8}T[0-9]{6}Z(-[0-9]+)?"
UNFINISHED_RECOVERY: Final = re.compile(rf"{_RECOVERY}\.unfinished")

_OLD_DATA: Final = rf"(before-move|{_DAMAGED}|{_RECOVERY}(\.unfinished)?)"
"""Folders that hold a member's former files under their usual names."""

_PKI_FOLDER: Final = r"pki(\.new|\.[0-9a-f]{1,16})?"
_FILE_NAMES: Final = (
    *(
        each.pattern
        for each in (STORE, LOG, IMPORT_DRAFT, MOVE_COPY, BACKUP_COPY, NOTE, INCOMING, OUTGOING)
    ),
    REBUILD_DRAFT.pattern,
    r"notified\.json(\.tmp)?",  # outlasts a member, so that its successor reports the problem's end
    r"lock|reserve|doubtful-cache|admin\.sock|kv-times(\.old)?",
    rf"({_PKI_FOLDER}|{_DAMAGED})/(ca\.crt|ca\.key|node\.pem|client-ca\.crt|joining\.key)(\.tmp)?",
    rf"{SET_ASIDE_FOLDER}/({SET_ASIDE}|cache\.tmp){_SQLITE}",
    rf"{_DAMAGED}/copy\.tmp",
    rf"{_RECOVERY}(\.unfinished)?/lost\.txt",
    r"fixtures/(client|peer)/(cert|key)\.(pem|tmp)",
)
_FILE: Final = re.compile(f"({_OLD_DATA}/)?({'|'.join(_FILE_NAMES)})")
_FOLDER: Final = re.compile(
    f"({_OLD_DATA}/)?{_PKI_FOLDER}|{_OLD_DATA}|{BACKUPS_NAME}|fixtures(/client|/peer)?"
    f"|{SET_ASIDE_FOLDER}|{DAMAGED_FOLDER}"
)


class Listing:
    """The entries of a data directory, as paths relative to it."""

    def __init__(self) -> None:
        self.own: list[str] = []
        """A folder comes after its contents."""
        self.foreign: list[str] = []
        """A folder stands for its contents."""
        self.conflicts: list[str] = []
        """Those of `foreign` that are in kvshim's way."""


def list_files(directory: Path) -> Listing:
    """Classify the entries of a directory, which may be missing. Raises `OSError`."""
    if not exists(directory):
        return Listing()
    found = _list_folder(directory, "")
    if LOCK_NAME not in found.own and not any(_shows_use(directory, name) for name in found.own):
        names = {name.partition("/")[0] for name in (*found.own, *found.foreign)}
        found.own, found.foreign = [], sorted(names)
        taken = {name for name in names - {BACKUPS_NAME} if _is_own_name(name)}
        found.conflicts = sorted(taken.union(found.conflicts))
    return found


def is_emptied(directory: Path) -> bool:
    """Has a running node's directory lost its `lock`? Raises `StorageError`.

    `kubeadm reset` empties it before the node stops, and `kubeadm join` needs it to stay empty.
    """
    with os_errors_as(StorageError, f"cannot read {directory}"):
        return not exists(directory / LOCK_NAME)


def has_etcd_folder(directory: Path) -> bool:
    """While it has, no node serves from the directory."""
    return os.path.lexists(directory / ETCD_FOLDER)


def refuse_conflicts(directory: Path, *, allows_etcd: bool = False) -> Listing:
    """As `list_files`. Raises `StartupError` for etcd's data, and for a conflict."""
    found = list_files(directory)
    if ETCD_FOLDER in found.foreign and not allows_etcd:
        raise EtcdDataFound(directory)
    if found.conflicts:
        paths = ", ".join(str(directory / name) for name in found.conflicts)
        raise StartupError(
            f"{paths}: kvshim uses this name for its own data, but does not recognize the"
            " contents. If it belongs to another application, move it or choose another"
            " --data-dir; if it is left over from a member's data, restore that member's other"
            " files, or move it away to continue without them"
        )
    return found


def own_files(directory: Path, *kinds: re.Pattern[str]) -> list[Path]:
    """kvshim's entries of these kinds, each folder after its contents. Raises `OSError`."""
    patterns = [re.compile(f"({kind.pattern})(/.*)?") for kind in kinds]
    names = list_files(directory).own
    return [directory / name for name in names if any(each.fullmatch(name) for each in patterns)]


def remove_own(directory: Path, *kinds: re.Pattern[str]) -> None:
    """Delete `own_files`. A folder stays if it holds anything else. Raises `OSError`."""
    for path in own_files(directory, *kinds):
        if path.is_symlink() or not is_dir(path):
            path.unlink(missing_ok=True)
        elif not os.listdir(path):
            path.rmdir()


def chown_own(directory: Path, uid: int, gid: int, logs: Iterable[str] = ()) -> None:
    """Give kvshim's entries to a user, and those of the node's `logs` that are in the directory.

    Raises `OSError`.
    """
    for name in (*list_files(directory).own, *inside(directory, logs)):
        path = directory / name
        with suppress(FileNotFoundError):
            found = path.lstat()
            # A second name could be that of a file outside.
            if found.st_uid != uid and (found.st_nlink == 1 or is_dir(path)):
                os.chown(path, uid, gid, follow_symlinks=False)


def inside(directory: Path, paths: Iterable[str]) -> list[str]:
    """Those of the paths that are in the directory, relative to it."""
    prefix = os.path.join(os.path.realpath(directory), "")
    real = [os.path.realpath(path) for path in paths]
    return [path.removeprefix(prefix) for path in real if path.startswith(prefix)]


def _is_own_name(name: str) -> bool:
    return bool(_FILE.fullmatch(name) or _FOLDER.fullmatch(name))


def _list_folder(directory: Path, prefix: str) -> Listing:
    # In a folder ca.crt comes last, so that an interrupted removal leaves `pki` recognizable.
    found, names = Listing(), sorted(os.listdir(directory / prefix), reverse=bool(prefix))
    for each in names:
        name = prefix + each
        path = directory / name
        if _FILE.fullmatch(name) and _is_own_type(path):
            found.own.append(name)
        elif _FOLDER.fullmatch(name) and os.path.isdir(path):
            _add_folder(found, directory, name)
        elif os.path.lexists(path):  # else a running node has just deleted it
            found.foreign.append(name)
            # exFAT and SMB ignore case.
            is_alias = each.lower() not in names and os.path.lexists(directory / name.lower())
            if name != BACKUPS_NAME and _is_own_name(name.lower() if is_alias else name):
                found.conflicts.append(name)
    return found


def _add_folder(found: Listing, directory: Path, name: str) -> None:
    from kvshim.pki.files import Pki  # slow to import, for `status`

    path = directory / name
    try:
        contents = _list_folder(directory, name + "/")
    except OSError:  # unreadable, so kvshim has not made it
        found.foreign.append(name)
        return
    if name == BACKUPS_NAME and (contents.foreign or not contents.own):
        found.own += contents.own
        found.foreign += contents.foreign if contents.own else [name]
    elif (contents.foreign and not contents.own) or (name == "pki" and Pki(path).is_foreign()):
        found.foreign.append(name)
    elif path.is_symlink():  # what it points to is outside
        found.own.append(name)
    else:
        found.own += [*contents.own, name]
        found.foreign += contents.foreign
        found.conflicts += contents.conflicts


def _is_own_type(path: Path) -> bool:
    """Is it a file as kvshim makes it? An operator may have put a link to it in its place."""
    try:
        if path.name == _SOCKET and path.is_socket():
            return True
        # A file system without sockets may leave an empty file for one.
        is_always_empty = path.name in (LOCK_NAME, _SOCKET)
        return is_file(path) and not (is_always_empty and path.stat().st_size)
    except OSError:
        return False


def _shows_use(directory: Path, name: str) -> bool:
    """Does the content of this entry show that kvshim has used the directory?"""
    path = directory / name
    if not os.access(path, os.R_OK):
        return name.endswith((".db", ".json"))  # whoever reads it next names it in the refusal
    if name in ("kv-times", "last-backup.json"):
        # A running node may have left these in a restore that has taken its directory's place.
        # Without that data they stay conflicts.
        return has_etcd_folder(directory)
    if name == "pki":
        return bool(os.listdir(path))
    if name in ("member.json", "joined.json"):
        head = _head(path)
        return b'"cluster_id"' in head and b'"member_id"' in head
    if name.endswith(".db") and (STORE.fullmatch(name) or LOG.fullmatch(name)):
        from raft.storage import format as log_format  # it loads SQLite, and `status` needs none

        head = _head(path)
        # The id in SQLite's header, which may still be in the WAL only.
        application_id = int.from_bytes(head[68:72], "big")
        return head.startswith(b"SQLite format 3\0") and (
            application_id in (schema.APPLICATION_ID, log_format.APPLICATION_ID)
            or exists(wal_of(path))
        )
    return False


def _head(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(4096)
