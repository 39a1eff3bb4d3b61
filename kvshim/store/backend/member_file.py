"""What a member records of itself beside its databases, in `<data-dir>/member.json`. Any thread.

The databases say what the member holds. This file says whose they are and how the last run ended,
so that a start notices missing files. Only the process that has locked the data directory writes
it, in one durable step. A directory of an older version has no such file. An absent field is
unknown, which is never a reason to refuse a start. Fields that this version does not know are kept.
"""

import json
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import Field, dataclass, field, fields, is_dataclass, replace
from enum import StrEnum
from functools import cache
from pathlib import Path
from types import NoneType
from typing import Annotated, Any, Final, get_args, get_origin, get_type_hints

from kvshim.base.errors import NothingLeft, StartupError
from kvshim.base.files import write_text_durably
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.own_files import is_emptied
from raft.paths import exists

MEMBER_NAME: Final = "member.json"
KEEP_NAME: Final = "member.keep"
"""This empty file exists while the note has facts without which a start would be unsafe."""

SERVE_NAME: Final = "serve-anyway"
"""This empty file ends a wait. `kvshim serve-anyway` creates it, which needs no lock."""

_lock = threading.Lock()

type _Id = Annotated[int, "hexadecimal in the file"]


class Began(StrEnum):
    """The origin of a directory's data."""

    UNKNOWN = ""
    FOUNDED = "founded"
    JOINED = "joined"
    IMPORTED = "imported"
    RECOVERED = "recovered"
    RESTORED = "restored"
    REHEARSED = "rehearsed"
    CACHE = "cache"
    """Not a member's own data: a front end caches here what the log in PostgreSQL holds."""

    @classmethod
    def _missing_(cls, value: object) -> Began:
        """A later version's origin is none of the above, and is written back as it is."""
        other = str.__new__(cls, value)
        other._name_, other._value_ = "OTHER", str(value)
        return other


@dataclass(frozen=True, slots=True)
class MoveNote:
    """A move of the cluster's log to PostgreSQL that the member knows of."""

    id: str = field(default="", metadata={"key": "move"})
    """Empty without a move, and once the directory is a front end's."""
    address: str = field(default="", metadata={"key": "moves_to"})
    """The database, without a password."""
    is_done: bool = field(default=False, metadata={"key": "moved"})
    """The log has moved: a start on this directory runs a front end."""


@dataclass(frozen=True, slots=True)
class FrontEndNote:
    """What a front end remembers of its database."""

    timelines: Mapping[str, int] = field(default_factory=dict)
    """The highest timeline of PostgreSQL that a front end has seen, by system identifier."""
    system: str = ""
    """The system identifier of the PostgreSQL that it used last."""
    accepted_server: str = ""
    """The last value of --datastore-accept-server, which counts only once."""
    accepted_timeline: str = ""
    accepted_at: int = 0
    """That server's timeline and clock at the time."""
    history: str = ""
    """Names the database that last confirmed the cache at a start; a failover changes it."""
    lost_revision: int = 0
    """The highest revision of a cache that the log in PostgreSQL has lost."""


class WaitReason(StrEnum):
    """Why a node waits for the operator."""

    NONE = ""
    EMPTY = "empty"
    BEHIND_BACKUPS = "behind-backups"
    RECOVERED = "recovered"


@dataclass(frozen=True, slots=True)
class WaitNote:
    """The proof that a node's data is outdated."""

    kind: WaitReason = field(default=WaitReason.NONE, metadata={"key": "outdated"})
    finding: str = field(default="", metadata={"key": "outdated_finding"})
    newer: tuple[str, ...] = field(default=(), metadata={"key": "outdated_by"})
    """The labels of the histories, or the id of the cluster, that have newer data."""
    backup_to: str = field(default="", metadata={"key": "outdated_at"})
    restorable: Mapping[str, str] = field(default_factory=dict)
    """By its label, the time up to which each history in `backup_to` can be restored."""
    recovered_member: _Id = 0


_IF_SET: Final = {"if_set": True}


@dataclass(frozen=True, slots=True)
class MemberNote:
    """One member, as of its last start. 0, "" and () stand for unknown.

    The file is flat: a record's fields stand in its place. A field's type says how it is written.
    Its metadata may give it another `key`, or have it written only `if` it applies to the member,
    or only `if_set` to something other than its default.
    """

    cluster_id: _Id = 0
    member_id: _Id = 0
    generation: int = 0
    """The `kv-<n>.db` that the log named."""
    commit_index: int = 0
    """Entries up to here are in the log, or were compacted from it."""
    began: Began = Began.UNKNOWN
    peer_urls: tuple[str, ...] = ()
    """The addresses that the other members have for this one (--initial-advertise-peer-urls)."""
    peers: Mapping[_Id, tuple[str, ...]] | None = field(default=None, metadata=_IF_SET)
    """The other members' addresses by id, for a start without the store; None if unknown."""
    has_ballots: bool = field(default=False, metadata=_IF_SET)
    """Two voters with a tie-breaker, as last applied. After a crash the store may be older."""
    running: bool = False
    """Set while both WAL files exist, cleared by a clean stop."""
    unclean_starts: int = field(default=0, metadata=_IF_SET)
    """How many starts in a row have found `running` set."""
    boot_id: str = field(default="", metadata=_IF_SET)
    inode: int = field(default=0, metadata=_IF_SET)
    """The boot of the machine and the data directory, at the last start. See `last_run`."""
    is_unchecked: bool = field(default=False, metadata=_IF_SET)
    """The files may have lost writes, and the store has not passed a check since."""
    is_damaged: bool = field(default=False, metadata=_IF_SET)
    """Damage was found in the store, which has not passed a check or been replaced since."""
    had_power_cut: bool = field(default=False, metadata=_IF_SET)
    """The log has not been compared with the backups since the last one."""
    wait: WaitNote = field(default_factory=WaitNote, metadata={"if": lambda note: note.wait.kind})
    accepted: tuple[str, ...] = field(default=(), metadata=_IF_SET)
    """Names as in `WaitNote.newer`, beside which this member has served, or may."""
    lost_wal: str = ""
    """The name of a WAL that `kvshim recover` found missing, until the loss is accepted."""
    removed: bool = False
    """The member knows that its cluster removed it."""
    incarnation: _Id = 0
    """Chosen before the member's first contact with others. Another disk has another one."""
    founders: Mapping[_Id, _Id] = field(default_factory=dict)
    """The incarnations of the first members, by id, if this member founded the cluster with
    them.
    """
    overtaken: bool = False
    """This node was refused, because another process of its member had connected first."""
    setup: Mapping[str, str] = field(default_factory=dict, metadata=_IF_SET)
    """See `kvshim.advice.node_setup`."""
    log_move: MoveNote = field(
        default_factory=MoveNote, metadata={"if": lambda note: note.log_move.address}
    )
    front_end: FrontEndNote = field(
        default_factory=FrontEndNote, metadata={"if": lambda note: note.began is Began.CACHE}
    )
    certificate_ranks: Mapping[_Id, int] = field(default_factory=dict, metadata=_IF_SET)
    """By member, the rank of the latest certificate that it has shown to this one."""
    detected_peer_urls: tuple[str, ...] = field(default=(), metadata=_IF_SET)
    """The peer addresses that kvshim has detected for this member, the oldest first."""
    own_names: Mapping[str, str] = field(default_factory=dict, metadata=_IF_SET)
    """For each name at which this member listens, the address that it last had."""
    peer_hosts: Mapping[_Id, str] = field(default_factory=dict, metadata=_IF_SET)
    """For each other member with a name, the address at which it last answered."""
    forked_members: Mapping[_Id, str] = field(default_factory=dict, metadata=_IF_SET)
    """The advice of each other member that has reported a fork."""
    other_cluster_writes: bool = field(default=False, metadata=_IF_SET)
    """When this sole node last ran, another cluster listed it, and may have had a leader."""
    converted_from: str = field(default="", metadata=_IF_SET)
    """The digest of etcd's data, if that was converted in this directory."""
    converted_at_start: bool = field(
        default=False, metadata={"if": lambda note: note.converted_from}
    )
    """No command has asked for that, so the old cluster may still be in use."""
    unknown: Mapping[str, Any] = field(default_factory=dict)
    """Fields of another version."""


def read_member(data_dir: Path) -> MemberNote | None:
    """The file's content; None without a file.

    Raises `StartupError` for a file that cannot be read.
    """
    path = data_dir / MEMBER_NAME
    try:
        kept = dict(json.loads(path.read_bytes()).items())
        note: MemberNote = _take(MemberNote, kept)
        return replace(note, unknown=kept)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StartupError(f"cannot read {path}: {error.strerror or error}") from error
    except ValueError, TypeError, AttributeError, OverflowError:
        if exists(data_dir / KEEP_NAME):
            raise StartupError(
                f"{path} is damaged, and had recorded why this data must not be used as it is:"
                " restore that file, or replace this member with `kvshim add-node --replace NAME`"
            ) from None
        if not exists(data_dir / RAFT_NAME):  # deleting it would only lead to another refusal
            raise StartupError(
                f"{path} is damaged: put back an intact copy or, on a front end, move {data_dir}"
                " elsewhere to start with an empty cache"
            ) from None
        if not (data_dir / RAFT_NAME).stat().st_size:  # deleting it might begin a new cluster
            raise NothingLeft(data_dir / RAFT_NAME, f"{path} is damaged") from None
        raise StartupError(
            f"{path} is damaged: restore it from a backup, or delete it if you are sure that all"
            " other files in the directory belong to this member"
        ) from None


@cache
def _stored_fields(record: type) -> list[tuple[Field[Any], str, Any]]:
    """Each field in the order of the file, with its key and its type."""
    kinds = get_type_hints(record, include_extras=True)
    stored = [each for each in fields(record) if each.name != "unknown"]
    return [(each, each.metadata.get("key", each.name), kinds[each.name]) for each in stored]


def _take(record: type, kept: dict[str, Any]) -> Any:  # noqa: ANN401
    """Build a record from its keys, and remove them from `kept`."""
    values = {}
    for each, key, kind in _stored_fields(record):
        if isinstance(kind, type) and is_dataclass(kind):
            values[each.name] = _take(kind, kept)
        elif key in kept:
            values[each.name] = _decode(kind, kept.pop(key))
    return record(**values)


def _items(record: type, note: object) -> Iterator[tuple[str, object]]:
    """The keys and values that the file gets for a record."""
    defaults = record()
    for each, key, kind in _stored_fields(record):
        value = getattr(note, each.name)
        if "if" in each.metadata and not each.metadata["if"](note):
            continue
        if is_dataclass(value):
            yield from _items(kind, value)
        elif "if_set" not in each.metadata or value != getattr(defaults, each.name):
            yield key, _encode(kind, value)


def _decode(kind: Any, kept: Any) -> object:  # noqa: ANN401
    origin, inner = get_origin(kind), get_args(kind)
    if kind == _Id:
        return int(kept, 16)
    if NoneType in inner:
        return None if kept is None else _decode(inner[0], kept)
    if origin is tuple:
        return tuple(_decode(inner[0], each) for each in kept)
    if origin is Mapping:
        return {_decode(inner[0], key): _decode(inner[1], each) for key, each in kept.items()}
    return kind(kept)


def _encode(kind: object, value: object) -> object:
    inner = get_args(kind)
    if kind == _Id:
        return format(value, "x")
    if NoneType in inner:
        return None if value is None else _encode(inner[0], value)
    if isinstance(value, Mapping):
        return {_encode(inner[0], key): _encode(inner[1], each) for key, each in value.items()}
    return value


def write_member(data_dir: Path, note: MemberNote) -> None:
    """Replace the file's content. Raises `StorageError`."""
    with _lock:
        _write(data_dir, note)


def change_member(data_dir: Path, change: Callable[[MemberNote], MemberNote]) -> MemberNote:
    """Write what `change` makes of the present content, and return it.

    Writes nothing if it is equal, or the directory was emptied. Use it with `dataclasses.replace`.
    Raises `StartupError`, `StorageError`.
    """
    with _lock:
        present = read_member(data_dir)
        changed = change(present or MemberNote())
        if changed != present and (present or not is_emptied(data_dir)):
            _write(data_dir, changed)
        return changed


def accept_newer(data_dir: Path, names: Iterable[str]) -> None:
    """Add to `MemberNote.accepted`. Raises as `change_member` does."""
    change_member(
        data_dir, lambda note: replace(note, accepted=(*sorted({*note.accepted, *names}),))
    )


def change_front_end(data_dir: Path, change: Callable[[FrontEndNote], FrontEndNote]) -> None:
    """`change_member` for the front end's part."""
    change_member(data_dir, lambda note: replace(note, front_end=change(note.front_end)))


def _write(data_dir: Path, note: MemberNote) -> None:
    kept = {**note.unknown, **dict(_items(MemberNote, note))}
    write_text_durably(data_dir / MEMBER_NAME, json.dumps(kept, indent=1) + "\n")
    marker = data_dir / KEEP_NAME
    if not _is_irreplaceable(note):
        with suppress(OSError):  # a stale marker only prevents a repair
            marker.unlink()
    elif not exists(marker):
        write_text_durably(marker, "")


def _is_irreplaceable(note: MemberNote) -> bool:
    """Does a member's note hold a warning that neither its databases nor its peers repeat?"""
    has_warning = (
        note.overtaken or note.lost_wal or note.log_move.address or note.began is Began.REHEARSED
    )
    return bool(has_warning) and note.began is not Began.CACHE
