"""How long the cluster keeps backups. Reads on any snapshot.

Each member publishes its explicit flags, and `apply.members` stores the longest of each whenever
the members change. That value stays in force when no member has the flag any more.
"""

from dataclasses import dataclass
from typing import Final

from kvshim.base.text import name_or_id
from kvshim.pb.kvshim.member_pb2 import BackupRetention
from kvshim.store.apply.members import RETENTION_NAME, ReadsMeta, members_of

META_NAME: Final = RETENTION_NAME

_HOUR_MS: Final = 3_600_000
KEEP_MS_DEFAULT: Final = 168 * _HOUR_MS
KEEP_DAILY_MS_DEFAULT: Final = 744 * _HOUR_MS


@dataclass(frozen=True, slots=True)
class ClusterRetention:
    """The retention in force."""

    keep_ms: int
    """Retention period for point-in-time restore."""
    keep_daily_ms: int
    """Retention period for one full backup a day."""
    unpublished: tuple[str, ...]
    """Names or ids of the members whose flags are unknown. Delete nothing while there are any."""


def retention_of(view: ReadsMeta) -> ClusterRetention:
    """The longest explicit settings of the members, else the last stored ones, else the
    defaults."""
    kept = BackupRetention.FromString(view.meta(META_NAME) or b"")
    unpublished = [
        name_or_id(m.name, m.id) for m in members_of(view) if not m.HasField("retention")
    ]
    return ClusterRetention(
        kept.keep_ms if kept.HasField("keep_ms") else KEEP_MS_DEFAULT,
        kept.keep_daily_ms if kept.HasField("keep_daily_ms") else KEEP_DAILY_MS_DEFAULT,
        tuple(sorted(unpublished)),
    )
