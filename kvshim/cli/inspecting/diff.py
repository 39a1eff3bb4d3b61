"""`kvshim diff`: what was created, deleted and changed between two moments."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import zip_longest

import click

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import table
from kvshim.cli.admin_options import click_command, output_option
from kvshim.cli.inspecting.history import DIFF_STYLES
from kvshim.cli.inspecting.reach_text import reach_json, say_reach, window_json
from kvshim.cli.inspecting.scope_options import Selected, scope_options
from kvshim.cli.inspecting.source_options import (
    Where,
    limit_option,
    prefix_option,
    refuse_reversed,
    show_secrets_option,
    since_options,
    source_options,
    until_options,
)
from kvshim.cli.output import say, say_json
from kvshim.inspection.comparison import Comparison, Difference, DiffQuery, compare
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.mistyped import name_hint, release_hint
from kvshim.inspection.periods import When


@click_command("diff")
@scope_options
@prefix_option
@since_options
@until_options
@click.option("--diff", is_flag=True, help="Print a diff below each object.")
@click.option("--deleted", is_flag=True, help="Only objects that were deleted or recreated.")
@click.option("--all", "everything", is_flag=True, help="Include status, Events and Leases.")
@limit_option(0)
@source_options
@show_secrets_option
@output_option
def run(
    *,
    selected: Selected,
    prefix: bool,
    since: When,
    until: When,
    diff: bool,
    deleted: bool,
    everything: bool,
    limit: int | None,
    where: Where,
    secrets: Secrets,
    output: str,
) -> int:
    """Show what was created, deleted and changed between two moments.

    Each object that differs is listed once. NAME is an object or a resource as kubectl names it,
    or a key that begins with a slash. Without it, the whole cluster is compared, or the namespace.
    `kvshim undo --since` reverts the changes.
    """
    if not since.given:
        raise CommandUsageError("pass the earlier moment in --since or --since-revision")
    if prefix and (selected.selector or selected.release):
        raise CommandUsageError("--prefix selects keys, not objects: omit -l and --release")
    with where.open(secrets) as inspector:
        scope = selected.scope(inspector, prefix=prefix)
        found = compare(inspector, DiffQuery(scope, since, until, deleted, everything, diff))
        refuse_reversed(since, until, found.window.through)
        doubted = () if found.rows else scope.targets
        remarks = [hint for each in doubted for hint in name_hint(inspector, each, found.window)]
        if scope.release and not found.rows:
            remarks += release_hint(inspector, scope.release, found.window)
    rows = found.rows[:limit]
    if output == "json":
        say_json(_json(found, rows, with_diffs=diff))
    elif rows:
        say(*_lines(rows), styles=DIFF_STYLES if diff else {})
    counts = sorted(Counter(row.outcome for row in found.rows).items())
    subject = ", ".join(f"{count} {outcome}" for outcome, count in counts)
    subject = subject or ("No deletions" if deleted else "No differences")
    if where.source is not None and not until.given:
        remarks.append(
            f"Warning: The source ends at {found.window.through}, so later changes are not known."
        )
    names = {row.warning: row.name for row in rows if row.warning}
    remarks += (f"Warning: {each}: {warning}." for warning, each in names.items())
    if len(rows) < len(found.rows):
        remarks.append(f"Showing the first {len(rows)}: omit --limit for all.")
    if not diff and any(row.summary.endswith(" more)") for row in rows):
        remarks.append("Some changed fields are not shown: --diff prints all.")
    if not everything:
        remarks.append("Status updates and heartbeats are left out: --all includes them.")
    period = f"between {found.window.after} and {found.window.through}"
    subject += f" in {scope} {period}"
    say_reach(where, inspector, found.reach, subject, *remarks, window=found.window)
    return 0


def _lines(rows: Sequence[Difference]) -> Iterator[str]:
    cells = ([row.outcome, str(row.name), row.manager or "-", ""] for row in rows)
    header, *lines = table([["ACTION", "OBJECT", "MANAGER", "CHANGE"], *cells])
    yield header
    for row, line in zip(rows, lines, strict=True):
        for start, field in zip_longest([line], row.summary.split("\n"), fillvalue=""):
            yield (start.ljust(header.index("CHANGE")) + field).rstrip()
        yield from (f"    {each}" for each in row.diff)


def _json(found: Comparison, rows: Sequence[Difference], *, with_diffs: bool) -> dict[str, object]:
    changes = [
        {
            "key": row.key.decode(errors="backslashreplace"),
            **row.name._asdict(),
            "action": row.outcome.value,
            "manager": row.manager or None,
            "summary": row.summary or row.outcome.value,
            "warning": row.warning or None,
            **({"diff": row.diff} if with_diffs else {}),
        }
        for row in rows
    ]
    return {
        "changes": changes,
        "has_more": len(rows) < len(found.rows),
        "window": window_json(found.window),
        "kept": reach_json(found.reach),
    }
