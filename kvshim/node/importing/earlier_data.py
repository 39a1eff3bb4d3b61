"""kvshim's own files beside etcd's folder, however damaged. The caller has the directory locked."""

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.predecessors import predecessors_after
from kvshim.base.errors import KvshimError
from kvshim.base.types import KeyRange
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary, gather
from kvshim.store.apply.members import members_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import MemberNote, read_member
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.own_files import LOG, STORE, own_files
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView


@dataclass(frozen=True, slots=True)
class EarlierData:
    """What a conversion would replace."""

    note: MemberNote
    member_id: int
    changed_at: float
    members: Sequence[Member] = ()
    """With this one; empty if unknown. Only a readable store has their names."""
    revision: int = 0
    keys: int | None = None
    has_run: bool = True
    """False for an import on which no node has started."""
    predecessors: Sequence[Predecessor] = ()
    """Of the data that replaces this. Only a readable store says which backups are its own."""


def read_earlier(directory: DataDir) -> EarlierData | None:
    """None if no file shows data or a member. Raises `OSError`."""
    note = MemberNote()
    with suppress(KvshimError):
        note = read_member(directory.path) or note
    # Even a reader changes -shm, and may create an empty WAL.
    files = [each for each in own_files(directory.path, LOG, STORE) if each.suffix != ".db-shm"]
    times = [each.stat().st_mtime for each in files if each.stat().st_size]
    earlier = EarlierData(note, note.member_id, max(times, default=0.0))
    with suppress(KvshimError):
        facts = gather(directory)
        if _is_unused(facts):
            return None
        earlier = _with_store(earlier, facts, directory)
    if note.peers is None:
        return earlier
    # After a crash, the store may be older than the note.
    noted = {**note.peers, earlier.member_id: note.peer_urls}
    members = {each: Member(id=each, peer_urls=urls) for each, urls in noted.items()}
    members.update({each.id: each for each in earlier.members})
    return replace(earlier, members=list(members.values()))


def _owner(facts: DataDirFacts) -> int:
    records = (facts.log, facts.member_file, facts.certificate)
    return next((each.member_id for each in records if each is not None and each.member_id), 0)


def _is_unused(facts: DataDirFacts) -> bool:
    stores = facts.stores.values()
    is_empty = all(isinstance(each, StoreSummary) and each.is_empty for each in stores)
    return is_empty and not (_owner(facts) or facts.log_damage or facts.log_remains)


def _with_store(earlier: EarlierData, facts: DataDirFacts, directory: DataDir) -> EarlierData:
    def inside(view: ReadView) -> EarlierData:
        return replace(
            earlier,
            members=members_of(view),
            keys=view.count(KeyRange(b"", None)),
            predecessors=predecessors_after(view, int(time.time() * 1000)),
        )

    earlier = replace(earlier, member_id=_owner(facts))
    generation = facts.log.generation if facts.log else max(facts.stores, default=0)
    if not isinstance(store := facts.stores.get(generation), StoreSummary):
        return earlier
    has_run = bool(earlier.member_id) or not store.is_imported
    earlier = replace(earlier, revision=store.revision, has_run=has_run)
    with suppress(KvshimError):
        read = partial(read_store_state, inside=inside)
        if found := read_existing(directory.generation_path(generation), BackendOptions(), read):
            return found[2]
    return earlier
