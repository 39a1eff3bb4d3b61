"""The diagnosis of the PostgreSQL datastore. Pure."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import (
    Step,
)

SYSTEM_HIDDEN: Final = StatusCode.DATABASE_HIDES.cause(
    "the PostgreSQL system identifier is not readable, so a replaced server may go undetected",
    "grant EXECUTE on pg_control_system(), if the service allows it",
)

TIMELINE_HIDDEN: Final = StatusCode.DATABASE_HIDES.cause(
    "the PostgreSQL timeline is not readable, so kvshim cannot reject a former primary, and only "
    "a front end that had the lost writes can detect data loss in a failover",
    "grant EXECUTE on pg_current_wal_lsn() and pg_walfile_name(), if the service allows it",
)

START_TIME_HIDDEN: Final = StatusCode.DATABASE_HIDES.cause(
    "the PostgreSQL start time is not readable, so two primaries on one timeline, or a pooler "
    "that switches servers, may go undetected",
    "grant EXECUTE on pg_postmaster_start_time(), if the service allows it",
)


def missing_rights(rights: Sequence[str]) -> Cause:
    """The role lacks rights that only snapshots, the cleanup and heartbeats need."""
    text = (
        f"the PostgreSQL role lacks {', '.join(rights)}, so the tables may keep growing and a "
        "failed writer may not be replaced"
    )
    return StatusCode.DATABASE_RIGHTS.cause(text, "grant these privileges to the role")


def server_refuses(reason: str) -> Cause:
    """A server in the URL refuses new connections, although existing ones work."""
    advice = "fix this before that server is needed for a failover, or remove it from the URL"
    return StatusCode.DATABASE_REFUSES.cause(
        f"a PostgreSQL server is refusing new connections: {reason}", advice, severity=Severity.INFO
    )


def locked_out(reason: str) -> Cause:
    """The primary takes no new connection from this front end, although existing ones work."""
    text = f"new connections to PostgreSQL fail, so writes stop when an open one closes: {reason}"
    advice = "correct the password, the TLS files or the server's settings before anything restarts"
    return StatusCode.DATABASE_REFUSES.cause(text, advice)


def caches_set_aside(paths: Sequence[Path]) -> Cause:
    """Preserved copies of the cache contain writes that the database has lost."""
    text = f"writes that PostgreSQL lost are preserved in {', '.join(map(str, paths))}"
    advice = "use `kvshim import` to recover them, and delete each file when you no longer need it"
    return StatusCode.CACHE_SET_ASIDE.cause(text, advice)


def database_unavailable(reason: str) -> Cause:
    """PostgreSQL, which holds the log, cannot be used."""
    text = f"the PostgreSQL datastore is unavailable: {reason}"
    advice = "writes are blocked until this is fixed; watches and serializable reads still work"
    return StatusCode.DATABASE_AWAY.cause(text, advice)


def log_grows(reason: str) -> Cause:
    """The writer cannot save a snapshot of its store, so the log cannot be truncated."""
    text = (
        f"the log in PostgreSQL keeps growing because the writer cannot save a snapshot: {reason}"
    )
    advice = (
        "make sure that the writer has disk space for a second copy of the store, and that "
        "PostgreSQL has free space and a free connection; the writer retries automatically"
    )
    return StatusCode.LOG_GROWS.cause(text, advice)


def log_moves(address: str) -> Cause:
    """The log is being moved to PostgreSQL (`kvshim move`)."""
    text = f"the log is being moved to {address}, and writes are paused until the move completes"
    advice = (
        "this normally takes a few seconds; if it takes longer, check that PostgreSQL is "
        "reachable. If PostgreSQL is permanently lost, run `kvshim recover`"
    )
    return StatusCode.LOG_MOVES.cause(text, advice)


def history_lost(sentence: str) -> Cause:
    """PostgreSQL lost entries, by a restore or a failover; `sentence` says what was found."""
    advice = [
        Step(
            "check that only synchronous standbys can be promoted",
            condition="unless you restored the database",
        ),
        Step(
            "check that authentication is still on, and repeat any lost change of users or roles",
            condition="if clients log in",
        ),
        Step(
            "move the preserved caches out of the data directories to clear this warning; without"
            " any, it clears after an hour"
        ),
    ]
    return StatusCode.HISTORY_LOST.cause(sentence, advice)
