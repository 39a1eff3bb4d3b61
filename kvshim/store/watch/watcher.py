"""A watcher: one client's interest in one key range, and its progress.

    create ──> CATCHING_UP ──────> SYNCED ──> CANCELLED
                 │   ^  └─────────────│───────────^
                 │   └────────────────┘
                 └ parked while its stream's outbox is full

All fields belong to the event loop. A reader thread may read those that never change: `keys`,
`excluded` and `prev_kv`.
"""

from dataclasses import dataclass, field
from enum import Enum, auto

from kvshim.auth.watch_permit import WatchPermit
from kvshim.base.types import EventKind, KeyRange, Revision

INVALID_WATCH_ID = -1
"""The id in a response about no watcher, or about all watchers of its stream."""

NO_REVISION = Revision(0)


class Phase(Enum):
    """The source of a watcher's events."""

    CATCHING_UP = auto()  # from history, in slices
    SYNCED = auto()  # from the hub
    CANCELLED = auto()  # cancelled by the client, by compaction or by the stream


@dataclass(frozen=True, slots=True)
class WatchSpec:
    """A client's request.

    With `watch_id` 0 the server chooses one; revision 0 means the present one.
    """

    keys: KeyRange
    start_revision: Revision = NO_REVISION
    watch_id: int = 0
    excluded: frozenset[EventKind] = frozenset()
    prev_kv: bool = False
    fragment: bool = False
    progress_notify: bool = False
    permit: WatchPermit | None = None

    @property
    def wants_early_progress(self) -> bool:
        return self.progress_notify and self.keys.is_prefix


@dataclass(slots=True, eq=False)
class Watcher:
    """`next_revision` is the lowest revision that is not delivered yet.

    While SYNCED it may lag behind the hub, whose revision counts instead. `progress_due` is false
    after an interval with events. `early_revision` is that of its last early progress notification.
    """

    id: int
    spec: WatchSpec
    next_revision: Revision
    phase: Phase = Phase.CATCHING_UP
    progress_due: bool = field(default=True)
    early_revision: Revision = NO_REVISION
    keys: KeyRange = field(init=False)
    excluded: frozenset[EventKind] = field(init=False)

    def __post_init__(self) -> None:
        self.keys = self.spec.keys
        self.excluded = self.spec.excluded
