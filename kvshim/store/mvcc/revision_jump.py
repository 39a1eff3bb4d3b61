"""The first revision of a store that has gone back in time. Any thread.

One rule serves restore, import, recover and front ends; docs/design/backups.md has the reasons.
Each date has a revision, which rises by `REVISIONS_PER_SECOND`, and a store starts at that of the
present. A cluster that writes no faster stays below the revision of the date. So a later start is
above all of its revisions, even if the source is older than that cluster and knows nothing of it.
"""

from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.backend.version_ids import REVISION_MAX
from kvshim.store.mvcc.store import REVISIONS_SKIPPED, WriteBatch

# Stores of released versions depend on these numbers: no date's revision may ever be lowered.
REVISIONS_PER_SECOND: Final = 500
CLOCK_MS_MIN: Final = 1_767_225_600_000
"""2026-01-01. An earlier clock is wrong."""
CLOCK_MS_MAX: Final = 2_524_608_000_000
"""2050-01-01. A later clock is not used, so that a quarter of the revisions stays free."""
_REVISION_AT_CLOCK_MIN: Final = 20 * REVISIONS_SKIPPED
"""Above stores that 0.2.0 or etcd has restored several times."""


def first_revision(known: int, now_ms: int) -> int:
    """The revision to continue at, given the highest one that is known to have been used.

    Raises `StorageError` when no revisions are left.
    """
    dated = _REVISION_AT_CLOCK_MIN + (now_ms - CLOCK_MS_MIN) * REVISIONS_PER_SECOND // 1000
    if CLOCK_MS_MIN <= now_ms < CLOCK_MS_MAX and dated > known:
        return dated
    # The clock is wrong, or the store is ahead of it. The remainder still rises with the clock,
    # which separates two restores of one source, and bounds what a wrong clock costs.
    revision = known + REVISIONS_SKIPPED + dated % REVISIONS_SKIPPED
    if revision > REVISION_MAX:
        raise StorageError(f"cannot raise the revision above {known}: it would exceed the maximum")
    return revision


def skip_revisions(batch: WriteBatch, count: int) -> None:
    """Raise the revisions of the keys and of the users, in a store that is not serving.

    A signed token from the lost history would otherwise outlast the next changes of its password.
    """
    batch.skip(count)
    if (auth := batch.auth()) is not None:
        batch.auth_put(int(auth.enabled), auth.revision + count)
