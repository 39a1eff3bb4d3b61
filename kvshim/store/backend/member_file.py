"""What a member records of itself beside its databases, in `<data-dir>/member.json`. Any thread.

The databases say what the member holds. This file says whose they are and how the last run ended,
so that a start notices missing files. Only the process that has locked the data directory writes
it, in one durable step. A directory of an older version has no such file. An absent field is
unknown, which is never a reason to refuse a start. Fields that this version does not know are kept.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from kvshim.base.advice import (
    Machine,
    Needs,
    Step,
    under,
)
from kvshim.base.errors import StartupError
from kvshim.base.files import write_text_durably
from kvshim.base.runner import own_machine
from kvshim.store.backend.datadir import RAFT_NAME
from raft.paths import exists

MEMBER_NAME: Final = "member.json"
KEEP_NAME: Final = "member.keep"
"""This empty file exists while the note has facts without which a start would be unsafe."""

FOUNDED: Final = "founded"
JOINED: Final = "joined"
IMPORTED: Final = "imported"
RECOVERED: Final = "recovered"
RESTORED: Final = "restored"
REHEARSED: Final = "rehearsed"
CACHE: Final = "cache"
"""Not a member's own data: a front end caches here what the log in PostgreSQL holds."""

_lock = threading.Lock()


@dataclass(frozen=True, slots=True)
class MemberNote:
    """One member, as of its last start. 0, "" and () stand for unknown."""

    cluster_id: int = 0
    member_id: int = 0
    generation: int = 0
    """The `kv-<n>.db` that the log named."""
    commit_index: int = 0
    """Entries up to here are in the log, or were compacted from it."""
    began: str = ""
    """The origin of this data: `FOUNDED`, `JOINED`, `IMPORTED`, `RECOVERED`, `RESTORED`,
    `REHEARSED` or `CACHE`.
    """
    peer_urls: tuple[str, ...] = ()
    """The addresses that the other members have for this one (--initial-advertise-peer-urls)."""
    peers: Mapping[int, tuple[str, ...]] | None = None
    """The other members' addresses by id, for a start without the store; None if unknown."""
    has_ballots: bool = False
    """Two voters with a tie-breaker, as last applied. After a crash the store may be older."""
    running: bool = False
    """Set while both WAL files exist, cleared by a clean stop."""
    unclean_starts: int = 0
    """How many starts in a row have found `running` set."""
    lost_wal: str = ""
    """The name of a WAL that `kvshim recover` found missing, until the loss is accepted."""
    removed: bool = False
    """The member knows that its cluster removed it."""
    incarnation: int = 0
    """Chosen before the member's first contact with others. Another disk has another one."""
    founders: Mapping[int, int] = field(default_factory=dict)
    """The incarnations of the first members, by id, if this member founded the cluster with
    them.
    """
    overtaken: bool = False
    """This node was refused, because another process of its member had connected first."""
    setup: Mapping[str, str] = field(default_factory=dict)
    """See `kvshim.cluster.operator.node_setup`."""
    move: str = ""
    """The id of a move of the cluster's log to PostgreSQL that the member knows of."""
    moves_to: str = ""
    """The target of that move, without a password."""
    moved: bool = False
    """The log has moved: a start on this directory runs a front end."""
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
    certificate_ranks: Mapping[int, int] = field(default_factory=dict)
    """By member, the rank of the latest certificate that it has shown to this one."""
    detected_peer_urls: tuple[str, ...] = ()
    """The peer addresses that kvshim has detected for this member, the oldest first."""
    own_names: Mapping[str, str] = field(default_factory=dict)
    """For each name at which this member listens, the address that it last had."""
    peer_hosts: Mapping[int, str] = field(default_factory=dict)
    """For each other member with a name, the address at which it last answered."""
    forked_members: Mapping[int, str] = field(default_factory=dict)
    """The advice of each other member that has reported a fork."""
    other_cluster_writes: bool = False
    """When this sole node last ran, another cluster listed it, and may have had a leader."""
    converted_from: str = ""
    """The digest of etcd's data, if that was converted in this directory."""
    converted_at_start: bool = False
    """No command has asked for that, so the old cluster may still be in use."""
    unknown: Mapping[str, Any] = field(default_factory=dict)
    """Fields of another version."""


_FIELDS: Final = [each.name for each in fields(MemberNote) if each.name != "unknown"]
_IDS: Final = ("cluster_id", "member_id", "incarnation")
"""Ids are hexadecimal in the file, also in mappings."""


def read_member(data_dir: Path) -> MemberNote | None:
    """The file's content; None without a file.

    Raises `StartupError` for a file that cannot be read.
    """
    path = data_dir / MEMBER_NAME
    try:
        kept = dict(json.loads(path.read_bytes()).items())
        known = {name: _decode(name, kept.pop(name)) for name in _FIELDS if name in kept}
        return MemberNote(unknown=kept, **known)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StartupError(f"cannot read {path}: {error.strerror or error}") from error
    except (ValueError, TypeError, AttributeError, OverflowError):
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
            raise nothing_left(data_dir, f"{path} is damaged") from None
        raise StartupError(
            f"{path} is damaged: restore it from a backup, or delete it if you are sure that all"
            " other files in the directory belong to this member"
        ) from None


def nothing_left(data_dir: Path, damage: str) -> StartupError:
    """The refusal of a directory without a log, whose other files do not say whose it was."""
    here = own_machine(data_dir)
    restore = here.restore(
        ["--from", "BACKUPS"], "restore the backups", "any writes that the backups lack"
    )
    return StartupError(f"{damage}, and {data_dir / RAFT_NAME} is empty or missing").with_advice(
        [
            Step("put back an intact copy of the directory"),
            Step(
                "replace this member from another voter, and do what it says",
                "kvshim add-node --replace NAME",
                here.other("a working voter") if here.pod else Machine(),
                condition="if the other members have a quorum",
                needs=Needs.RUNNING_NODE,
            ),
            *under(
                "if no other member has the data", [here.stop(), *restore] if here.pod else restore
            ),
        ]
    )


def _decode(name: str, kept: Any) -> Any:  # noqa: ANN401
    """A plain field needs no case here: it gets the type of its default."""
    if name in _IDS:
        return int(kept, 16)
    if name in ("peer_urls", "detected_peer_urls"):
        return tuple(map(str, kept))
    if name == "peers":
        return None if kept is None else {int(m, 16): tuple(map(str, u)) for m, u in kept.items()}
    if name == "founders":
        return {int(member, 16): int(incarnation, 16) for member, incarnation in kept.items()}
    if name == "certificate_ranks":
        return {int(member, 16): int(rank) for member, rank in kept.items()}
    if name in ("forked_members", "peer_hosts"):
        return {int(member, 16): str(text) for member, text in kept.items()}
    if name in ("setup", "own_names"):
        return {key: str(value) for key, value in kept.items()}
    if name == "timelines":
        return {system: int(timeline) for system, timeline in kept.items()}
    return type(getattr(MemberNote(), name))(kept)


def _encode(name: str, value: object) -> object:
    if name in _IDS:
        return format(value, "x")
    if not isinstance(value, Mapping):
        return value
    if name == "founders":
        return {f"{member:x}": f"{incarnation:x}" for member, incarnation in value.items()}
    return {key if isinstance(key, str) else f"{key:x}": each for key, each in value.items()}


def _omitted(note: MemberNote) -> list[str]:
    """The fields that do not apply to this member."""
    optional = "setup", "certificate_ranks", "has_ballots", "unclean_starts", "detected_peer_urls"
    names = [name for name in (*optional, "own_names", "peer_hosts") if not getattr(note, name)]
    if not note.forked_members:
        names.append("forked_members")
    if not note.other_cluster_writes:
        names.append("other_cluster_writes")
    if not note.converted_from:
        names += ["converted_from", "converted_at_start"]
    if note.peers is None:
        names.append("peers")
    if not note.moves_to:
        names += ["move", "moves_to", "moved"]
    if note.began != CACHE:
        names += ["timelines", "system", "history", "lost_revision"]
        names += ["accepted_server", "accepted_timeline", "accepted_at"]
    return names


def write_member(data_dir: Path, note: MemberNote) -> None:
    """Replace the file's content. Raises `StorageError`."""
    with _lock:
        _write(data_dir, note)


def change_member(data_dir: Path, change: Callable[[MemberNote], MemberNote]) -> MemberNote:
    """Write what `change` makes of the present content, and return it.

    Writes nothing if it is equal. Use it with `dataclasses.replace`. Raises `StartupError`,
    `StorageError`.
    """
    with _lock:
        present = read_member(data_dir)
        changed = change(present or MemberNote())
        if changed != present:
            _write(data_dir, changed)
        return changed


def _write(data_dir: Path, note: MemberNote) -> None:
    omitted, kept = _omitted(note), dict(note.unknown)
    kept.update(
        {name: _encode(name, getattr(note, name)) for name in _FIELDS if name not in omitted}
    )
    write_text_durably(data_dir / MEMBER_NAME, json.dumps(kept, indent=1) + "\n")
    marker = data_dir / KEEP_NAME
    if not _is_irreplaceable(note):
        with suppress(OSError):  # a stale marker only prevents a repair
            marker.unlink()
    elif not exists(marker):
        write_text_durably(marker, "")


def _is_irreplaceable(note: MemberNote) -> bool:
    """Does a member's note hold a warning that neither its databases nor its peers repeat?"""
    has_warning = note.overtaken or note.lost_wal or note.moves_to or note.began == REHEARSED
    return bool(has_warning) and note.began != CACHE
