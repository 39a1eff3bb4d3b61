"""`kvshim du`: what takes the space in a store, and what is written most."""

from collections.abc import Iterator
from typing import Final

import click

from kvshim.base.text import format_size, table
from kvshim.cli.admin_options import click_command, output_option
from kvshim.cli.inspecting.reach_text import reach_json, say_reach, window_json
from kvshim.cli.inspecting.source_options import (
    Where,
    limit_option,
    moment_options,
    name_options,
    prefix_option,
    refuse_reversed,
    since_options,
    source_options,
    target_of,
)
from kvshim.cli.output import say, say_json
from kvshim.inspection.mistyped import name_hint
from kvshim.inspection.periods import When
from kvshim.inspection.usage import By, Order, Usage, UsageQuery, UsageReport, usage

_UNNAMED: Final = {By.RESOURCE: "(other keys)", By.NAMESPACE: "(no namespace)", By.KEY: ""}


@click_command("du")
@name_options(required=False)
@prefix_option
@click.option(
    "--by",
    type=click.Choice([each.value for each in By]),
    help="What a row stands for. Default: resource, or key if NAME is given.",
)
@click.option(
    "--sort",
    type=click.Choice([each.value for each in Order]),
    default=Order.SIZE.value,
    show_default=True,
    help="What comes first. Size includes old versions.",
)
@limit_option(30)
@since_options
@moment_options
@source_options
@output_option
def run(
    *,
    name: str,
    namespace: str,
    prefix: bool,
    by: str | None,
    sort: str,
    limit: int | None,
    since: When,
    when: When,
    where: Where,
    output: str,
) -> int:
    """Show sizes, counts and write rates by resource, namespace or key.

    NAME narrows the answer to a resource as kubectl names it, such as pods or cm. OLD VERSIONS is
    the space that the next compactions will free. Writes are counted since the last compaction,
    or since --since.
    """
    grouping = By(by or (By.KEY if name else By.RESOURCE))
    with where.open() as inspector:
        target = target_of(inspector, name, namespace, prefix=prefix)
        report = usage(inspector, UsageQuery(target, grouping, Order(sort), limit, when, since))
        refuse_reversed(since, when, report.window.through)
        window = report.window
        more = [] if report.rows else name_hint(inspector, target, window)
    if output == "json":
        say_json(_json(report, grouping))
    else:
        say(*table(list(_rows(report, grouping))), styles={})
    if report.groups > len(report.rows):
        more.append(f"Showing {len(report.rows)} of {report.groups:,} rows: --limit 0 shows all.")
    subject = f"As of {window.through}, with the writes since {window.after}"
    say_reach(where, inspector, report.reach, subject, *more, window=window)
    return 0


def _rows(report: UsageReport, by: By) -> Iterator[list[str]]:
    minutes = report.window.minutes
    writes = "WRITES" if minutes is None else "WRITES/MIN"
    last = [] if by is By.KEY else ["MOST WRITTEN"]
    numbers = [["KEYS", "SIZE", "OLD VERSIONS", writes]]
    for each in (*report.rows, report.total):
        old = format_size(each.old_size) if report.knows_old_sizes else "-"
        rate = f"{each.writes:,}" if minutes is None else _rate(each.writes / minutes)
        numbers.append([f"{each.keys:,}", format_size(each.size), old, rate])
    widths = [max(map(len, column)) for column in zip(*numbers, strict=True)]
    header, *cells, total = [list(map(str.rjust, row, widths, strict=False)) for row in numbers]
    yield [by.upper(), *header, *last]
    for each, row in zip(report.rows, cells, strict=True):
        yield [each.name or _UNNAMED[by], *row, *(_most_written(each, by) for _ in last)]
    yield ["total", *total, *("" for _ in last)]


def _most_written(row: Usage, by: By) -> str:
    if not row.writes:
        return ""
    name = row.most_written.removeprefix(f"{row.name}/" if by is By.RESOURCE and row.name else "")
    return f"{name} ({row.most_written_writes:,})"


def _rate(rate: float) -> str:
    if 0 < rate < 0.05:
        return "<0.1"
    return f"{rate:.1f}" if 0 < rate < 10 else f"{rate:,.0f}"


def _json(report: UsageReport, by: By) -> dict[str, object]:
    minutes = report.window.minutes

    def numbers(row: Usage) -> dict[str, object]:
        return {
            "keys": row.keys,
            "bytes": row.size,
            "old_version_bytes": row.old_size if report.knows_old_sizes else None,
            "writes": row.writes,
            "writes_per_minute": None if minutes is None else round(row.writes / minutes, 3),
            "most_written": row.most_written or None if row.writes else None,
            "most_written_writes": row.most_written_writes,
        }

    return {
        "by": by.value,
        "rows": [{"name": row.name, **numbers(row)} for row in report.rows],
        "total": numbers(report.total),
        "has_more": report.groups > len(report.rows),
        "window": window_json(report.window),
        "kept": reach_json(report.reach),
    }
