"""Applies a member's log to a copy of the store that no node uses yet. Blocks; any thread."""

from pathlib import Path
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.apply.members import membership_of
from kvshim.store.apply.replay import Replay
from kvshim.store.mvcc.offline import opened_store
from raft.core.types import Compacted
from raft.history import EntryMark, Evidence, compare_histories
from raft.interface import Index, LogError, SnapshotMeta, Term
from raft.storage.log_reader import read_after

_PART_BYTES: Final = 2 << 20


def replay_log(path: Path, log_path: Path, committed: int) -> SnapshotMeta:
    """Apply the entries up to `committed` that the store at `path` lacks. Raises `KvshimError`."""
    with opened_store(path) as store:
        replay = Replay(store)
        while True:
            index, term = Index(store.applied_index), Term(store.applied_term)
            try:
                part = read_after(log_path, index, Index(max(index, committed)), _PART_BYTES)
            except (Compacted, LogError) as error:
                raise StorageError(
                    f"cannot continue the copy from the raft log: {error}"
                ) from error
            logged = Evidence([EntryMark(index, part.previous_term)] if part else ())
            copied = Evidence([EntryMark(index, term)])
            if part is None or compare_histories(copied, logged).is_forked:
                raise StorageError(f"the copy ends with an entry {index} that the raft log lacks")
            if index >= committed:
                with store.read() as view:
                    return SnapshotMeta(index, term, membership_of(view))
            if not part.entries:
                raise StorageError(f"the raft log ends before entry {committed}")
            replay.apply(part.entries)
            replay.limit_growth()
