"""`kvshim join --replace-cluster` names the clusters that a restore has set aside."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.store.backend.member_file import Began, MemberNote, read_member
from kvshim.store.backend.own_files import BACKUPS_NAME

REPLACE_CLUSTER: Final = "--replace-cluster"


def note_in(folder: Path) -> MemberNote:
    """An empty one if it cannot be read: a restore is the remedy for that."""
    with suppress(KvshimError):
        return read_member(folder) or MemberNote()
    return MemberNote()


def kept_clusters(data_dir: Path) -> list[MemberNote]:
    """The notes of the other clusters' files that a restore, or the join after it, has kept."""
    own = note_in(data_dir)
    if own.began not in (Began.RESTORED, Began.JOINED):
        return []
    kept = map(note_in, sorted(data_dir.glob(f"{BACKUPS_NAME}/recover-*")))
    return [old for old in kept if old.cluster_id not in (0, own.cluster_id)]


def awaited_clusters(data_dir: Path) -> list[MemberNote]:
    """Those that had more members than the present one, so some may still have to join."""
    others = len(note_in(data_dir).peers or ())
    return [old for old in kept_clusters(data_dir) if len(old.peers or ()) > others]


def replacing_options(data_dir: Path, *more_ids: int) -> list[str]:
    """The option for a join; none if no cluster is awaited."""
    ids = sorted({*(old.cluster_id for old in awaited_clusters(data_dir)), *more_ids})
    return [f"{REPLACE_CLUSTER}={','.join(f'{each:x}' for each in ids)}"] if ids else []


def parse_cluster_ids(text: str) -> frozenset[int]:
    """Raises `CommandUsageError`."""
    if not all(re.fullmatch("[1-9a-f][0-9a-f]{0,15}", each) for each in text.split(",")):
        raise CommandUsageError(
            f"{REPLACE_CLUSTER} needs a cluster ID: run `kvshim add-node` on the restored machine"
            " to get the full command"
        )
    return frozenset(int(each, 16) for each in text.split(","))
