"""Import from the directories of stopped etcd or Dqlite members."""

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.node.importing.importer import KINE_LIMITS, Importer
from kvshim.store.exchange.dqlite.directory import fingerprint
from kvshim.store.exchange.dqlite.member import DqliteMember, UnreadableDqlite, read_member
from kvshim.store.exchange.etcd_dir import open_etcd_member, records_every_entry
from kvshim.store.exchange.replicas import MemberReplica, ReplicaPosition, choose_replica

_ALL_MEMBERS: Final = "pass copies of all members' directories in one command"


def load_etcd_members(paths: Sequence[Path], importer: Importer) -> None:
    """All directories stay locked, so no etcd can write to them meanwhile."""
    with ExitStack() as stack:
        members = [stack.enter_context(open_etcd_member(path)) for path in paths]
        replicas = [replica for replica, _ in members]
        remedy = "start etcd and stop it cleanly"
        if any(len(each.voters) != 1 for each in replicas):
            remedy = "start a majority of the members and import with --from-endpoint"
        elif not all(records_every_entry(file) for _, file in members):
            remedy = (
                "start etcd without its clients and import with --from-endpoint: even at a clean"
                " stop, etcd 3.4 does not record that it applied requests which changed no key"
            )
        importer.load_etcd(dict(members)[_choose(replicas, importer, remedy)])


def load_dqlite_members(paths: Sequence[Path], importer: Importer, scratch: Path) -> None:
    """Each member's database is rebuilt in `scratch`, one at a time."""

    def rebuild(path: Path) -> DqliteMember:
        with importer.options.progress(f"Reading {path.name}") as advance:
            return read_member(path, scratch, advance)

    def later_write() -> str:
        return "" if list(map(fingerprint, paths)) == before else "Dqlite is still running"

    before = list(map(fingerprint, paths))
    members, unreadable = [], []
    for path in paths:
        try:
            members.append(rebuild(path))
        except UnreadableDqlite as error:
            unreadable.append(error)
            importer.notes.append(f"Skipped a directory: {error}.")
    if not members:
        raise unreadable[0]
    replicas = list(map(_dqlite_replica, members))
    newest = _choose(replicas, importer, "restore the damaged file from a copy")
    member = members[-1] if newest.path == paths[-1] else rebuild(newest.path)
    importer.notes.extend(member.notes)
    importer.load_kine(scratch, KINE_LIMITS)
    importer.watch(" or ".join(map(str, paths)), later_write)


def _dqlite_replica(member: DqliteMember) -> MemberReplica:
    saved = ReplicaPosition(member.last_term, member.last_index)
    return MemberReplica(
        member.directory,
        member.cluster,
        member.member_id,
        frozenset(member.voters),
        saved,
        None if member.loss else saved,
        member.loss and f"in {member.directory}, {member.loss}",
    )


def _choose(replicas: Sequence[MemberReplica], importer: Importer, remedy: str) -> MemberReplica:
    choice = choose_replica(replicas)
    newest = choice.newest
    lacks_voters = bool(newest.voters - {each.member for each in replicas})
    if choice.loss:
        if not importer.options.accept_lost_entries:
            if lacks_voters:
                remedy = f"{_ALL_MEMBERS}, or {remedy}"
            raise KvshimError(
                f"{choice.loss}. To keep all acknowledged writes, {remedy}. To import without the"
                f" entries after {newest.saved.entry}, pass {importer.options.loss_option}"
            )
        importer.warnings.append(f"left out the entries after {newest.saved.entry}: {choice.loss}")
    if choice.doubt:
        others = f", or {_ALL_MEMBERS}" if lacks_voters else ""
        importer.warn(
            f"{choice.doubt}. Import from the running cluster with --from-endpoint{others}"
        )
    if len(replicas) > 1:
        importer.notes.append(f"The newest data is in {newest.path}, up to {newest.saved}:")
        importer.notes.extend(f"  {each.describe_log()}" for each in replicas)
        if not (choice.loss or choice.doubt):
            importer.notes.append(
                f"A majority of the {len(newest.voters)} voting members has no later entry, so"
                " no later write was acknowledged."
            )
    return newest
