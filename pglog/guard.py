"""The SQL condition with which a statement verifies its database and applies its settings. Pure.

A pooler can change the server between two statements, and the role's settings can be anything. So
each statement on the tables has one of three placeholders in a `where` clause:

- `{reads}`: the server and the log are those of the session;
- `{commits}`: the same, and the commit waits for the disk and the synchronous standbys;
- `{commits_lazily}`: the same, and the commit waits for nothing.

PostgreSQL evaluates the condition once, before it reads a row, and it is true or raises an error.
"""

from dataclasses import dataclass
from typing import Final

STARTED: Final = "(extract(epoch from pg_postmaster_start_time()) * 1000000)::bigint"
"""Identifies one run of one server. A primary never changes its timeline within a run."""

# Plain SQL cannot raise an error, but it can ask for a setting that does not exist.
OTHER_DATABASE: Final = "kvshim.the_server_or_the_log_has_changed"
STILL_RUNNING: Final = "kvshim.an_earlier_commit_is_still_waiting"
UNKNOWN_SETTING: Final = "42704"

_SAME_DATABASE: Final = f"""
when (select concat_ws('/', {{started}}, tableoid, log_id) from {{s}}.log)
  is distinct from {{identity}}::text then current_setting('{OTHER_DATABASE}')::boolean
"""

_READS: Final = f"(select case {_SAME_DATABASE} else true end)"

# A backend that waits for a standby keeps the advisory lock, even after its client has left.
# The warning of a cancelled wait is the only sign that a commit may not be replicated.
_COMMITS: Final = f"""(select case {_SAME_DATABASE}
when not pg_try_advisory_xact_lock({{lock}}::bigint)
  then current_setting('{STILL_RUNNING}')::boolean
else concat(set_config('synchronous_commit', '{{waits}}', true),
  set_config('client_min_messages', 'warning', true),
  set_config('lock_timeout', '2000', true)) <> ''
end)"""

_CONDITIONS: Final = {
    "{reads}": _READS,
    "{commits}": _COMMITS.replace("{waits}", "on"),
    "{commits_lazily}": _COMMITS.replace("{waits}", "off"),
}


@dataclass(frozen=True, slots=True)
class Guard:
    """What a session expects: `started` is 0 where the server hides it, `table` the OID of `log`.

    Of the sessions with the same `lock`, only one can have a commit in progress.
    """

    started: int
    table: int
    log_id: int
    lock: int

    def expand(self, statement: str, count: int) -> tuple[str, tuple[int | str, ...]]:
        """Fill in a statement that has `count` values; also returns the values to add to those."""
        for placeholder, condition in _CONDITIONS.items():
            if placeholder in statement:
                identity = f"{self.started}/{self.table}/{self.log_id}"
                filled = (
                    condition.replace("{started}", STARTED if self.started else "0")
                    .replace("{identity}", f"${count + 1}")
                    .replace("{lock}", f"${count + 2}")
                )
                values = (identity, self.lock) if "{lock}" in condition else (identity,)
                return statement.replace(placeholder, filled), values
        return statement, ()
