"""Rebuilds a member's damaged JSON files and certificates at a start.

The log says whose they are. What cannot be rebuilt stays as it is, and whoever reads it next
refuses the start. Used by the thread that starts the node, while the directory is locked.
"""

import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from kvshim.advice.repair_limit import repair_obstacle
from kvshim.base.errors import KvshimError, StartupError
from kvshim.base.files import write_atomically
from kvshim.cluster.joining.admission import hosts_of
from kvshim.cluster.membership.joined import JOINED_NAME, Joined, Peer
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import PkiError
from kvshim.pki.damage import damaged_ca_files, identity_works, restored_identity
from kvshim.pki.files import Pki
from kvshim.recovery.directory.recovery_plan import PLAN_NAME
from kvshim.store.apply.members import members_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import (
    KEEP_NAME,
    MEMBER_NAME,
    MemberNote,
    read_member,
    write_member,
)
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.repairs import Part, begin_repair, end_repair, keep_damaged
from kvshim.store.mvcc.store import read_store_state
from raft.interface import LogError
from raft.paths import exists, is_file
from raft.storage.summary import LogSummary, summarize

_Writes = Mapping[Path, Callable[[], object]]
"""This maps each damaged file to the write that repairs it."""


class _Databases(NamedTuple):
    """The log names the member. Without a usable store, `own` is None and `members` is empty."""

    log: LogSummary
    members: list[Member]
    own: Member | None


def repair_files(data_dir: DataDir, config: Config, logger: Logger) -> None:
    """Repair what needs no decision. Raises `KvshimError`, `OSError`."""
    path, pki = data_dir.path, Pki.of(data_dir.path)
    is_member = exists(data_dir.raft_path) and not config.datastore_endpoint
    is_held = exists(path / PLAN_NAME) or exists(path / KEEP_NAME)
    if not config.self_repair or not is_member or is_held:
        return
    _repair(
        path, Part.NOTES, _json_files(data_dir), "rebuilt it from the log and the store", logger
    )
    if not identity_works(pki):
        writes = _identity(data_dir, pki)
        if not writes:
            return
        _repair(path, Part.CERTIFICATE, writes, "recreated it from the cluster's CA", logger)
    if not repair_obstacle(path, Part.CERTIFICATE, enabled=True):  # a member starts without these
        action = "moved it aside, so that it is restored from the cluster's CA"
        _repair(path, Part.CERTIFICATE, _ca_files(data_dir, pki), action, logger)


def _repair(data_dir: Path, part: Part, writes: _Writes, action: str, logger: Logger) -> None:
    if not writes:
        end_repair(data_dir, part, "replaced it")  # a power cut may have come just before this
        return
    finding = "; ".join(f"{file} is {'damaged' if exists(file) else 'missing'}" for file in writes)
    if obstacle := repair_obstacle(data_dir, part, enabled=True):
        raise StartupError(f"{finding}, and {obstacle}")
    begin_repair(data_dir, part, finding)
    keep_damaged(data_dir, part, writes)
    for write in writes.values():
        write()
    end_repair(data_dir, part, action)
    logger.warn(LogEvent.FILE_REPAIRED, reason=finding, action=action)


def _json_files(data_dir: DataDir) -> _Writes:
    """Return the writes that rebuild a damaged member.json or joined.json."""
    path = data_dir.path
    lacks_member_file = _is_damaged(path / MEMBER_NAME, read_member)
    lacks_joined = _is_damaged(path / JOINED_NAME, Joined.load)
    databases = _read_databases(data_dir) if lacks_member_file or lacks_joined else None
    writes: dict[Path, Callable[[], object]] = {}
    if databases is not None and lacks_member_file:
        log = databases.log
        # As after a crash, so that a missing WAL is noticed.
        recorded = MemberNote(log.cluster_id, log.member_id, log.generation, running=True)
        writes[path / MEMBER_NAME] = partial(write_member, path, recorded)
    if databases is not None and lacks_joined and (own := databases.own) is not None:
        joined = Joined(
            cluster_id=databases.log.cluster_id,
            member_id=own.id,
            name=own.name,
            peer_urls=tuple(own.peer_urls),
            client_urls=tuple(own.client_urls),
            members=tuple(map(Peer.of, databases.members)),
        )
        writes[path / JOINED_NAME] = partial(joined.save, path)
    return writes


def _is_damaged(file: Path, read: Callable[[Path], object]) -> bool:
    try:
        read(file.parent)
    except KvshimError:
        return is_file(file) and os.access(file, os.R_OK)  # wrong permissions are not damage
    return False


def _identity(data_dir: DataDir, pki: Pki) -> _Writes:
    """Return the writes that restore the member's certificate; none if that is not possible."""
    has_source = (pki.exists() or exists(pki.ca_key_file)) and not pki.is_foreign()
    databases = _read_databases(data_dir) if has_source else None
    if databases is None:
        return {}
    is_sole_founder = len(databases.members) == 1 and not exists(data_dir.path / JOINED_NAME)
    if is_sole_founder and not pki.exists():
        return {}  # as after an interrupted first start, which `MemberTls` completes
    hosts = hosts_of(databases.own) if databases.own is not None else []
    try:
        contents = restored_identity(
            pki, (databases.log.cluster_id, databases.log.member_id), hosts, time.time()
        )
    except PkiError:
        return {}
    return {file: partial(write_atomically, file, content) for file, content in contents.items()}


def _ca_files(data_dir: DataDir, pki: Pki) -> _Writes:
    """Return removals of the damaged CA files, which `CertificateRenewer` restores.

    The only copy of the CA's key stays, even if it is damaged.
    """
    files = damaged_ca_files(pki)
    if pki.ca_key_file in files:
        databases = _read_databases(data_dir)
        if databases is None or all(m.learner or m is databases.own for m in databases.members):
            return {}
    return {file: file.unlink for file in files}


def _read_databases(data_dir: DataDir) -> _Databases | None:
    """Read the log and the store; None without a usable log.

    Opens no database without its WAL, which would hide the loss.
    """
    try:
        log = summarize(data_dir.raft_path, None) if exists(wal_of(data_dir.raft_path)) else None
    except LogError:
        return None
    if log is None or not log.member_id:
        return None
    store, members = data_dir.generation_path(log.generation), None
    if exists(store) and exists(wal_of(store)):
        with suppress(KvshimError, DecodeError):
            members = read_existing(
                store, BackendOptions(), lambda session: read_store_state(session, members_of)[2]
            )
    own = next((member for member in members or () if member.id == log.member_id), None)
    return _Databases(log, members or [], own)
