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
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from kvshim.base.errors import StartupError
from kvshim.base.files import write_text_durably
from kvshim.store.backend.datadir import RAFT_NAME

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
    running: bool = False
    """Set while both WAL files exist, cleared by a clean stop."""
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
    """The member has since run elsewhere, on a copy of this directory, which is now outdated."""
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
    unknown: Mapping[str, Any] = field(default_factory=dict)
    """Fields of another version."""


def read_member(data_dir: Path) -> MemberNote | None:
    """The file's content; None without a file.

    Raises `StartupError` for a file that cannot be read.
    """
    path = data_dir / MEMBER_NAME
    try:
        kept = json.loads(path.read_bytes())
        return MemberNote(
            cluster_id=int(kept.pop("cluster_id", "0"), 16),
            member_id=int(kept.pop("member_id", "0"), 16),
            generation=int(kept.pop("generation", 0)),
            commit_index=int(kept.pop("commit_index", 0)),
            began=str(kept.pop("began", "")),
            peer_urls=tuple(map(str, kept.pop("peer_urls", ()))),
            peers=_peers(kept.pop("peers", None)),
            running=bool(kept.pop("running", False)),
            lost_wal=str(kept.pop("lost_wal", "")),
            removed=bool(kept.pop("removed", False)),
            incarnation=int(kept.pop("incarnation", "0"), 16),
            founders={
                int(member, 16): int(incarnation, 16)
                for member, incarnation in kept.pop("founders", {}).items()
            },
            overtaken=bool(kept.pop("overtaken", False)),
            setup={str(key): str(value) for key, value in kept.pop("setup", {}).items()},
            move=str(kept.pop("move", "")),
            moves_to=str(kept.pop("moves_to", "")),
            moved=bool(kept.pop("moved", False)),
            timelines={str(key): int(value) for key, value in kept.pop("timelines", {}).items()},
            system=str(kept.pop("system", "")),
            accepted_server=str(kept.pop("accepted_server", "")),
            accepted_timeline=str(kept.pop("accepted_timeline", "")),
            accepted_at=int(kept.pop("accepted_at", 0)),
            history=str(kept.pop("history", "")),
            lost_revision=int(kept.pop("lost_revision", 0)),
            certificate_ranks={
                int(member, 16): int(rank)
                for member, rank in kept.pop("certificate_ranks", {}).items()
            },
            unknown=kept,
        )
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StartupError(f"cannot read {path}: {error.strerror or error}") from error
    except (ValueError, TypeError, AttributeError, OverflowError):
        if (data_dir / KEEP_NAME).exists():
            raise StartupError(
                f"{path} is damaged, and had recorded why this data must not be used as it is:"
                " restore that file, or replace this member with `kvshim add-node --replace NAME`"
            ) from None
        if not (data_dir / RAFT_NAME).exists():  # deleting it would only lead to another refusal
            raise StartupError(
                f"{path} is damaged: put back an intact copy or, on a front end, move {data_dir}"
                " elsewhere to start with an empty cache"
            ) from None
        raise StartupError(
            f"{path} is damaged: restore it from a backup, or delete it if you are sure that all"
            " other files in the directory belong to this member"
        ) from None


def _peers(kept: Mapping[str, list[str]] | None) -> dict[int, tuple[str, ...]] | None:
    if kept is None:
        return None
    return {int(member, 16): tuple(map(str, urls)) for member, urls in kept.items()}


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
    kept = {
        **note.unknown,
        "cluster_id": f"{note.cluster_id:x}",
        "member_id": f"{note.member_id:x}",
        "generation": note.generation,
        "commit_index": note.commit_index,
        "began": note.began,
        "peer_urls": list(note.peer_urls),
        "running": note.running,
        "lost_wal": note.lost_wal,
        "removed": note.removed,
        "incarnation": f"{note.incarnation:x}",
        "founders": {
            f"{member:x}": f"{incarnation:x}" for member, incarnation in note.founders.items()
        },
        "overtaken": note.overtaken,
    }
    if note.peers is not None:
        kept["peers"] = {f"{member:x}": list(urls) for member, urls in note.peers.items()}
    if ranks := note.certificate_ranks:
        kept["certificate_ranks"] = {f"{member:x}": rank for member, rank in ranks.items()}
    if note.setup:
        kept["setup"] = dict(note.setup)
    if note.moves_to:
        kept |= {"move": note.move, "moves_to": note.moves_to, "moved": note.moved}
    if note.began == CACHE:
        kept |= {
            "timelines": dict(note.timelines),
            "system": note.system,
            "accepted_server": note.accepted_server,
            "accepted_timeline": note.accepted_timeline,
            "accepted_at": note.accepted_at,
            "history": note.history,
            "lost_revision": note.lost_revision,
        }
    write_text_durably(data_dir / MEMBER_NAME, json.dumps(kept, indent=1) + "\n")
    marker = data_dir / KEEP_NAME
    if not _is_irreplaceable(note):
        with suppress(OSError):  # a stale marker only prevents a repair
            marker.unlink()
    elif not marker.exists():
        write_text_durably(marker, "")


def _is_irreplaceable(note: MemberNote) -> bool:
    """Does a member's note hold a warning that neither its databases nor its peers repeat?"""
    has_warning = note.overtaken or note.lost_wal or note.moves_to or note.began == REHEARSED
    return bool(has_warning) and note.began != CACHE
