"""What a running member would otherwise notice only at its next start, or in its next emergency.

Open files and connections keep working when their paths, keys or limits no longer do. Each check
tries the thing itself, so its cause clears as soon as that works again. Event loop.
"""

import os
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from enum import Enum, auto
from pathlib import Path
from urllib.parse import unquote

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.detection import own_machine
from kvshim.advice.repair_limit import repair_obstacle
from kvshim.base.advice import Advice, Step
from kvshim.base.child_process import python_replaced
from kvshim.base.errors import StartupError
from kvshim.base.text import format_age
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.config.backup_url import CLOUD_FILES
from kvshim.config.model import Config
from kvshim.pki.certificates import PkiError
from kvshim.pki.files import Pki
from kvshim.pki.revocations import holds_lists
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import MEMBER_NAME, read_member
from kvshim.store.backend.own_files import ETCD_FOLDER, has_etcd_folder
from kvshim.store.backend.repairs import REBUILT, REPAIR_DAYS, Part, RepairRecord, recorded_repairs
from pglog import url_file
from raft.paths import exists
from raft.reread import Reread
from raft.storage.entry_file import entries_path


class _FileState(Enum):
    NEVER_READABLE = auto()
    READABLE = auto()
    LOST = auto()


class SelfCheck:
    """Create it once the member's files are open."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._id = context.registry.own_id
        self._pki = Pki.of(context.data_dir)
        self._has_pki = self._pki.exists()
        log, store = context.data_dir / RAFT_NAME, context.store.backend.path
        self._log_files: set[Path] = set()
        self._note_log_files()
        context.registry.listeners.append(lambda _members: self._note_log_files())
        self._inodes = {each: _inode(each) for each in (log, store)}
        self._rejected_without = _revocation_lists(context.config)
        self._credentials = {
            **{file: _usability(file, _is_readable) for file in _credential_files(context.config)},
            **{file: _usability(file, _is_whole_list) for file in self._rejected_without},
        }

    def causes(self) -> Iterator[Cause]:
        """The causes for `kvshim status`."""
        name = own_name(self._context)
        yield from self._repairs(name)
        if replaced := python_replaced():
            when = f"do that before {name} reboots, and before you upgrade another machine"
            yield StatusCode.FILE_UNUSABLE.cause(f"on {name}, {replaced}", when, self._id)
        if has_etcd_folder(self._context.data_dir):
            yield self._etcd_folder(name)
        if lost := self._lost_files():
            text = (
                f"{name} is using files that were deleted, moved or replaced in "
                f"{self._context.data_dir}: {', '.join(each.name for each in lost)}"
            )
            advice, severity = self._keep_writes(name, lost), None
            if self._context.write_gate.deleted:
                text, severity = f"{text}, so it refuses writes", Severity.CRITICAL
            yield StatusCode.FILES_LOST.cause(text, advice, self._id, severity=severity)
        elif lacking := _shortage():
            advice = "raise its limits on open files and tasks, or stop what is using them up"
            yield StatusCode.SHORTAGE.cause(f"{name} {lacking}", advice, self._id)
        else:
            yield from self._unusable_credentials(name)
            yield from (self._needed_at_start(name, each) for each in self._unusable_files())

    def _keep_writes(self, name: str, lost: list[Path]) -> Advice:
        """A member that commits alone would not notice what a copy of its log lacks."""
        if self._context.registry.is_indispensable and self._log_files.intersection(lost):
            return list(restore_from_process(self._context, lost))
        return (
            "if they were renamed, rename them back, and if their disk was unmounted, mount it;"
            " otherwise save the data with `etcdctl snapshot save FILE`, and restart"
            f" {name}, which repairs itself or says what to do"
        )

    def _needed_at_start(self, name: str, problem: str) -> Cause:
        advice = f"put the file back, or correct its permissions, before {name} restarts"
        return StatusCode.FILE_UNUSABLE.cause(f"on {name}, {problem}", advice, self._id)

    def _unusable_credentials(self, name: str) -> Iterator[Cause]:
        for file, usability in self._credentials.items():
            is_lost = usability.get() is _FileState.LOST
            if usability.hangs:
                problem = f"{file} is not responding, so changes to it have no effect"
                yield self._needed_at_start(name, problem)
            elif is_lost and (rejected := self._rejected_without.get(file)):
                text = (
                    f"on {name}, the revocation list {file} is missing, damaged or unreadable, so"
                    f" {rejected} are rejected"
                )
                advice = "put the whole list back, or correct its permissions; no restart is needed"
                yield StatusCode.FILE_UNUSABLE.cause(text, advice, self._id)
            elif is_lost:
                problem = f"{file} is missing, empty or unreadable, and the next start needs it"
                yield self._needed_at_start(name, problem)

    def _etcd_folder(self, name: str) -> Cause:
        text = (
            f"{name} is not using etcd's folder {self._context.data_dir / ETCD_FOLDER}: its next"
            " start will replace the current data with that folder's, or fail"
        )
        advice = (
            "to keep the current data, move that folder out of the data directory; if you are"
            " restoring a snapshot, follow docs/migrating.md#restore-a-snapshot"
        )
        return StatusCode.FILE_UNUSABLE.cause(text, advice, self._id)

    def _repairs(self, name: str) -> Iterator[Cause]:
        data_dir = self._context.data_dir
        records = recorded_repairs(data_dir)
        for each in records:
            if not each.action:
                text = f"{name} is repairing its {each.part.value}: {each.finding}"
                advice = "keep the other members running until the repair has ended"
                yield StatusCode.REPAIRING.cause(text, advice, self._id)
        yield from self._last_rebuild(name, records)
        for part in Part if records else ():
            if advice := repair_obstacle(data_dir, part, enabled=True):
                text = f"{name} has repeatedly found damage in its {part.value}"
                yield StatusCode.REPAIRS_STOPPED.cause(text, advice, self._id)

    def _last_rebuild(self, name: str, records: Sequence[RepairRecord]) -> Iterator[Cause]:
        """A node without any copy was lucky, and may have no notifications that say so."""
        last = next((each for each in reversed(records) if REBUILT in each.action), None)
        if last is None or (age := abs(time.time() - last.began_at)) > REPAIR_DAYS * 86400:
            return
        text = f"{name} found damage {format_age(int(age))} ago: it {last.action}"
        advice = "check its disk"
        if self._context.config.backup is None:
            advice += ", and turn on backups with --backup-to, since the next damage may cost keys"
        yield StatusCode.REPAIRED.cause(text, advice, self._id)

    def _note_log_files(self) -> None:
        """The log of a new member gets its file of entries later, with the cluster's version."""
        log = self._context.data_dir / RAFT_NAME
        self._log_files.update(filter(os.path.exists, {log, wal_of(log), entries_path(log)}))

    def _lost_files(self) -> list[Path]:
        self._note_log_files()
        store = self._context.store.backend.path
        found = {each: _inode(each) for each in (*sorted(self._log_files), store, wal_of(store))}
        if store != self._context.store.backend.path:  # a snapshot has just replaced it
            return self._lost_files()
        if found[store] is not None:
            self._inodes.setdefault(store, found[store])
        return [
            file
            for file, inode in found.items()
            if inode is None
            or inode != self._inodes.get(file, inode)
            or file in self._context.write_gate.deleted
        ]

    def _unusable_files(self) -> Iterator[str]:
        data_dir, pki = self._context.data_dir, self._pki
        for each in (data_dir, *self._log_files, self._context.store.backend.path):
            if not os.access(each, os.R_OK | os.W_OK) and exists(each):
                yield f"{each} can no longer be opened for writing"
        try:
            if read_member(data_dir) is None:
                yield f"{data_dir / MEMBER_NAME} is missing"
        except StartupError:
            yield f"{data_dir / MEMBER_NAME} is damaged or unreadable"
        if not self._has_pki:
            return
        try:
            context = PeerContexts(pki).client
            if exists(pki.ca_key_file):
                context.load_cert_chain(pki.ca_file, pki.ca_key_file, password="")
        except PkiError as error:
            yield str(error)
        except ssl.SSLError:
            yield f"{pki.ca_key_file} is not the key of {pki.ca_file}"


def restore_from_process(context: MemberContext, lost: Sequence[Path]) -> Iterator[Step]:
    """How to keep the writes of a member that commits alone, and has `lost` files of its log."""
    has_others, revision = len(context.registry.members) > 1, context.store.revision
    here = own_machine(context.data_dir, name=own_name(context) if has_others else "")
    is_refusing = bool(context.write_gate.deleted)
    yield Step("keep the node running, since only its process has all writes", machine=here)
    if not is_refusing and not all(map(os.path.exists, lost)):
        condition = "if the files were only renamed or unmounted"
        yield Step("undo that, and check the status again", condition=condition)
    if has_others or not is_refusing:  # other members still forward writes
        yield Step("stop all clients")
    path = context.data_dir.absolute()
    saved = replace(here, data_dir=str(next(filter(os.path.isdir, (path, *path.parents)))))
    yield saved.save_snapshot(revision, "save a snapshot")
    if has_others:
        yield Step("stop all other members")
    yield here.stop()
    yield from here.restore(
        ("--from", saved.snapshot_file(revision)),
        "restore that snapshot",
        "any write after the snapshot, and any other data that you put into the directory",
    )
    yield Step("start the node as that command says", machine=here)
    if context.config.client_tls.uses_cluster_ca:
        yield here.certify_clients()


def _revocation_lists(config: Config) -> dict[Path, str]:
    """Each list, and who is rejected while it cannot be read. One file may serve both ports."""
    lists: dict[Path, list[str]] = {}
    for file, rejected in (
        (config.client_tls.crl_file, "all clients"),
        (config.peer_tls.crl_file, "new connections from members"),
    ):
        if file is not None:
            lists.setdefault(file, []).append(rejected)
    return {file: " and ".join(rejected) for file, rejected in lists.items()}


def _credential_files(config: Config) -> list[Path]:
    """Those whose users fall back on what they read earlier, or report no failure to the status."""
    files: list[Path | str | None] = []
    if (tokens := config.auth.signed) is not None:
        files += (tokens.public_key_file, tokens.private_key_file)
    if config.backup is not None:
        files += map(os.environ.get, CLOUD_FILES)
    files.append(unquote(config.datastore_endpoint.partition(f"{url_file.PARAMETER}=")[2]))
    return [Path(file) for file in files if file]


def _usability(file: Path, is_usable: Callable[[Path], bool]) -> Reread[_FileState]:
    def read(previous: _FileState) -> _FileState:
        if is_usable(file):
            return _FileState.READABLE
        return previous if previous is _FileState.NEVER_READABLE else _FileState.LOST

    usability = Reread([file], _FileState.NEVER_READABLE, read)
    usability.get()
    return usability


def _is_whole_list(file: Path) -> bool:
    return _is_readable(file) and holds_lists(file)


def _is_readable(file: Path) -> bool:
    """False for a pipe, which can be read only once."""
    return os.path.isfile(file) and os.access(file, os.R_OK) and file.stat().st_size > 0


def _inode(file: Path) -> tuple[int, int] | None:
    """With its device, since a copy on another new disk often gets the same number."""
    try:
        found = file.stat()
    except FileNotFoundError, NotADirectoryError:
        return None
    return found.st_dev, found.st_ino


def _shortage() -> str:
    """What this process cannot do for lack of resources; empty if nothing."""
    try:
        for descriptor in os.pipe():
            os.close(descriptor)
        threading.Thread(name="self-check", daemon=True).start()
    except OSError as error:
        return f"cannot open files or accept connections: {error.strerror}"
    except RuntimeError:
        return "cannot start threads"
    return ""
