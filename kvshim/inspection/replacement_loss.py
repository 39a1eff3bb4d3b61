"""What a node loses if another store replaces its data, key by key.

The node may be running, stopped or damaged. Its directory is neither locked nor changed: the end
of its log is applied to a copy. Blocks.
"""

import heapq
import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import groupby
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.kubernetes_folders import SEALED_TOKEN_KEY
from kvshim.cluster.operator.admin_socket import ask_to_commit
from kvshim.inspection.kubernetes.keys import DEFAULT_PREFIX, PREFIX_MARKER, Name, parse_key
from kvshim.inspection.kubernetes.values import Decoder
from kvshim.inspection.kubernetes.volumes import is_retained
from kvshim.inspection.scratch import scratch_dir
from kvshim.inspection.source import Selection, consistently
from kvshim.inspection.store_source import StoreState
from kvshim.store.apply.members import cluster_of
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import MemberNote, read_member
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.mvcc import auth_switch
from kvshim.store.mvcc.offline import opened_store
from raft.interface import Index, LogError
from raft.paths import exists
from raft.storage.entry_file import entries_path
from raft.storage.log_reader import read_after
from raft.storage.summary import summarize, term_in

EXAMPLES_MAX: Final = 10
_CHUNK_BYTES: Final = 4 << 20


class Effect(Enum):
    """What the replacement does to a key."""

    REMOVED = auto()
    CHANGED = auto()
    ADDED = auto()


@dataclass(slots=True)
class AffectedKeys:
    """The keys of one resource on which the replacement has one effect."""

    by_namespace: Counter[str] = field(default_factory=Counter)
    examples: list[Name] = field(default_factory=list)

    @property
    def count(self) -> int:
        return self.by_namespace.total()

    def add(self, name: Name) -> None:
        self.by_namespace[name.namespace] += 1
        if len(self.examples) < EXAMPLES_MAX:
            self.examples.append(name)


@dataclass(frozen=True, slots=True)
class ReplacementLoss:
    """How a node's keys differ from those that would replace them."""

    own_revision: int
    new_revision: int
    effects: dict[Effect, dict[str, AffectedKeys]]
    """By resource, which is empty for the keys that are not Kubernetes'."""
    is_continued: bool
    """The new store had this node's keys before its later writes. Added keys are not counted."""
    doubt: str
    """Why the node may have writes that were not compared; empty if it has none."""
    unretained: Sequence[str]
    """The PersistentVolumes that would lose the reclaim policy Retain."""
    loses_login: bool
    """Authentication is on here, but not in the new store."""


def replacement_loss(data_dir: Path, new_store: Path) -> ReplacementLoss:
    """Raises `KvshimError` if either store cannot be read."""
    return consistently(lambda: _compare(data_dir, new_store))


def _compare(data_dir: Path, new_store: Path) -> ReplacementLoss:
    node = ask_to_commit(data_dir)
    is_up_to_date = node is not None and node.has_leader
    if not exists(data_dir) or (path := store_in(data_dir)) is None:
        raise KvshimError(f"{data_dir} contains no store")
    with ExitStack() as stack:
        new = stack.enter_context(closing(PagedReader(new_store)))
        own, doubt = stack.enter_context(closing(PagedReader(path))), ""
        if not is_up_to_date:
            scratch = stack.enter_context(scratch_dir())
            try:
                doubt = _doubt_about_cluster(own)
                own = stack.enter_context(closing(PagedReader(_with_log_applied(own, scratch))))
            except (KvshimError, LogError, OSError) as error:
                doubt = str(error).replace(f"{scratch}/", f"{data_dir}/")
        (_, revision), (oldest, newest) = own.revisions(), new.revisions()
        state = StoreState(own, revision)
        has_revision = oldest <= revision < newest
        is_continued = has_revision and not any(_differences(state, StoreState(new, revision)))
        effects: dict[Effect, dict[str, AffectedKeys]] = {}
        unretained, prefix = [], _prefix_in(state)
        for key, effect, values in _differences(state, StoreState(new, newest)):
            if is_continued and effect is Effect.ADDED:
                continue
            if effect is Effect.CHANGED and _loses_retain(key, *values):
                unretained.append(key.rpartition(b"/")[2].decode(errors="backslashreplace"))
            name = parse_key(key, prefix)
            effects.setdefault(effect, {}).setdefault(name.resource, AffectedKeys()).add(name)
        loses_login = bool(own.meta(auth_switch.META_NAME) and not new.meta(auth_switch.META_NAME))
        return ReplacementLoss(
            revision, newest, effects, is_continued, doubt, unretained, loses_login
        )


def _prefix_in(state: StoreState) -> bytes:
    """The API server's --etcd-prefix. Of several, the default or else the shortest."""
    usual = DEFAULT_PREFIX + PREFIX_MARKER
    markers = [usual] if state.get(usual) else state.keys_ending_in(PREFIX_MARKER)
    return min(markers, key=len, default=usual).removesuffix(PREFIX_MARKER)


def _doubt_about_cluster(store: PagedReader) -> str:
    """Another cluster's store can fit the log by chance, but says nothing of this node's keys."""
    recorded = (read_member(store.path.parent) or MemberNote()).cluster_id
    stored = cluster_of(store)
    if recorded and stored and stored != recorded:
        return f"the node belongs to cluster {recorded:x}, but its store to cluster {stored:x}"
    return ""


def _with_log_applied(store: PagedReader, scratch: Path) -> Path:
    """The file of a store that has all entries of the log, which may all be acknowledged."""
    log_path = _copy_log(store.path, scratch)
    log, (index, term) = summarize(log_path), store.applied()
    if log is not None and log.damage:
        raise KvshimError(log.damage)
    if log is None or term_in(log_path, index) != term:
        raise KvshimError(f"{log_path} does not continue the store")
    if index == log.last_index:
        return store.path
    path = scratch / store.path.name
    store.copy_to(path)
    with opened_store(path) as copy:
        replay = Replay(copy)
        while copy.applied_index < log.last_index:
            part = read_after(log_path, Index(copy.applied_index), log.last_index, _CHUNK_BYTES)
            if part is None or not part.entries:
                raise KvshimError(f"{log_path} lacks entry {copy.applied_index + 1}")
            replay.apply(part.entries)
    return path


def _copy_log(store: Path, scratch: Path) -> Path:
    """Even a reader would create a lost WAL, and hide that loss from the next start."""
    log, note = store.with_name(RAFT_NAME), read_member(store.parent) or MemberNote()
    if note.lost_wal:
        raise KvshimError(f"{store.with_name(note.lost_wal)} was lost")
    for needed in (log, wal_of(log), wal_of(store)) if note.running else (log,):
        if not exists(needed):
            raise KvshimError(f"{needed} is missing")
    for file in filter(exists, (log, wal_of(log), entries_path(log))):
        require_space(scratch, file.stat().st_size)
        shutil.copyfile(file, scratch / file.name)
    return scratch / RAFT_NAME


def _loses_retain(key: bytes, own: bytes, new: bytes) -> bool:
    if not key.rpartition(b"/")[0].endswith(b"/persistentvolumes"):
        return False
    return is_retained(Decoder().decode(key, own)) and not is_retained(Decoder().decode(key, new))


def _differences(own: StoreState, new: StoreState) -> Iterator[tuple[bytes, Effect, list[bytes]]]:
    """Each key that differs, with its values, the node's first.

    Compares values, since two histories use the same revisions for different writes.
    """
    rows = heapq.merge(
        ((pair.key, pair.value, Effect.REMOVED) for pair in own.objects(Selection())),
        ((pair.key, pair.value, Effect.ADDED) for pair in new.objects(Selection())),
        key=lambda row: row[0],
    )
    for key, sides in groupby(rows, key=lambda row: row[0]):
        (_, value, if_alone), *other = sides
        if key == SEALED_TOKEN_KEY:
            continue
        if not other:
            yield key, if_alone, [value]
        elif other[0][1] != value:
            yield key, Effect.CHANGED, [value, other[0][1]]
