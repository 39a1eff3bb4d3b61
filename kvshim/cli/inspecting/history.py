"""`kvshim history`: the changes of an object, a resource or a namespace."""

from collections.abc import Iterator, Sequence
from typing import Final

import click

from kvshim.backup.layout.times import format_start
from kvshim.base.text import table
from kvshim.cli.admin_options import click_command, output_option
from kvshim.cli.inspecting.reach_text import moment_json, reach_json, say_reach, window_json
from kvshim.cli.inspecting.source_options import (
    Where,
    limit_option,
    moment_options,
    name_options,
    prefix_option,
    refuse_reversed,
    show_secrets_option,
    since_options,
    source_options,
    target_of,
)
from kvshim.cli.output import Style, say, say_json
from kvshim.inspection.history import HistoryQuery, HistoryRow, KeyHistory, history
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.mistyped import name_hint
from kvshim.inspection.periods import When
from kvshim.inspection.source import Moment

DIFF_STYLES: Final = {r"^    \+.*": Style.GREEN, r"^    -.*": Style.RED, r"^    @@.*": Style.CYAN}


@click_command("history")
@name_options(required=False)
@prefix_option
@click.option("--diff", is_flag=True, help="Print a diff below each change.")
@click.option("--deleted", is_flag=True, help="Only deletions.")
@click.option("--all", "everything", is_flag=True, help="Include Events and Leases.")
@click.option("--no-status", is_flag=True, help="Leave out status updates and heartbeats.")
@limit_option(50)
@since_options
@moment_options
@source_options
@show_secrets_option
@output_option
def run(
    *,
    name: str,
    namespace: str,
    prefix: bool,
    diff: bool,
    deleted: bool,
    everything: bool,
    no_status: bool,
    limit: int | None,
    since: When,
    when: When,
    where: Where,
    secrets: Secrets,
    output: str,
) -> int:
    """Show the latest changes with their times, and the programs that made them.

    NAME is an object or a resource as kubectl names it, such as deploy/web, deployments/shop/web
    or cm, or a key that begins with a slash. Without it, all keys are shown, or those of the
    namespace. Without --since, the last 24 hours are searched. Changes that the store has
    compacted are read from the backups.
    """
    with where.open(secrets) as inspector:
        target = target_of(inspector, name, namespace, prefix=prefix)
        found = history(
            inspector,
            HistoryQuery(target, since, when, limit, deleted, everything, diff, no_status),
        )
        refuse_reversed(since, when, found.window.through)
        hint = [] if found.rows else name_hint(inspector, target, found.window)
    if output == "json":
        say_json(_json(found, with_diffs=diff))
    elif found.rows:
        say(*_lines(found.rows, with_names=target.key is None), styles=DIFF_STYLES if diff else {})
    kind = "deletions" if deleted else "changes"
    subject = kind.capitalize() if found.rows else f"No {kind}"
    if str(target.name):
        subject += f" {'of' if name else 'in'} {target.name}"
    if no_status:
        subject += ", other than of status,"
    period = f"after {found.window.after} through {found.window.through}"
    remarks = [*hint, *_remarks(found, since)]
    say_reach(where, inspector, found.reach, f"{subject} {period}", *remarks, window=found.window)
    return 0


def _lines(rows: Sequence[HistoryRow], *, with_names: bool) -> Iterator[str]:
    cells = [["REVISION", "TIME", "OBJECT", "MANAGER", "CHANGE"]]
    for row in rows:
        revision, time_ms = row.change.revision, row.change.time_ms
        time = "-" if time_ms is None else format_start(time_ms)
        cells.append([str(revision), time, str(row.name), row.manager or "-", row.summary])
    header, *lines = table([each if with_names else each[:2] + each[3:] for each in cells])
    yield header
    for row, line in zip(rows, lines, strict=True):
        yield line
        yield from (f"    {each}" for each in row.diff)


def _remarks(found: KeyHistory, since: When) -> Iterator[str]:
    names = {row.warning: row.name for row in found.rows if row.warning}
    yield from (f"Warning: {name}: {warning}." for warning, name in names.items())
    if found.has_more:
        yield f"Showing the latest {len(found.rows)}: raise --limit for more, or 0 for all."
    elif not since.given and found.window.after.revision > found.reach.oldest.revision:
        yield "To look further back, pass --since."
    if sum(row.is_status_only for row in found.rows) > len(found.rows) / 2:
        yield "Most of these changed only the status: --no-status leaves them out."
    if found.omitted_routine:
        yield "Events and Leases are left out: --all includes them."


def _json(found: KeyHistory, *, with_diffs: bool) -> dict[str, object]:
    changes = [
        {
            **moment_json(Moment(row.change.revision, row.change.time_ms)),
            "key": row.change.key.decode(errors="backslashreplace"),
            **row.name._asdict(),
            "action": row.action.value,
            "manager": row.manager or None,
            "summary": row.summary,
            "warning": row.warning or None,
            **({"diff": row.diff} if with_diffs else {}),
        }
        for row in found.rows
    ]
    return {
        "changes": changes,
        "has_more": found.has_more,
        "window": window_json(found.window),
        "kept": reach_json(found.reach),
    }
