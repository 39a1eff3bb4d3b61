"""`kvshim sql`: a read-only query over the objects of one moment."""

import math
import re
import sys
from collections.abc import Iterator
from typing import Final

import click

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import printable
from kvshim.cli.admin_options import click_command
from kvshim.cli.inspecting.reach_text import moment_json, reach_json, say_reach
from kvshim.cli.inspecting.source_options import (
    Where,
    moment_options,
    show_secrets_option,
    source_options,
)
from kvshim.cli.output import say, say_json
from kvshim.cli.prompts import await_input
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.periods import When
from kvshim.inspection.query import QueryResult, query
from kvshim.store.backend.query_sandbox import Cell, Limits
from raft.text_files import decode_text

_QUERY_BYTES_MAX: Final = 1 << 20
_PADDED_CHARACTERS_MAX: Final = 100
"""A longer cell does not widen its column: one large object would pad every row to its size."""

_FORMULA: Final = re.compile(r"\s*[-+=@－＋＝＠]")
"""How a cell begins that a spreadsheet evaluates."""


@click_command("sql")
@click.argument("text", metavar="[QUERY]", required=False)
@moment_options
@source_options
@show_secrets_option
@click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "csv", "json"]),
    default="table",
    help="Output format.",
)
@click.option(
    "--timeout",
    type=click.IntRange(1, 86_400),
    default=60,
    show_default=True,
    metavar="SECONDS",
    help="Time limit of the query.",
)
@click.option(
    "--max-memory",
    type=click.IntRange(8, 1 << 20),
    default=128,
    show_default=True,
    metavar="MIB",
    help="Memory limit for sorting and joining, and again for the result.",
)
def run(
    *,
    text: str | None,
    when: When,
    where: Where,
    secrets: Secrets,
    output: str,
    timeout: int,
    max_memory: int,
) -> int:
    """Run one SELECT, in SQLite's dialect. Without QUERY, it is read from stdin.

    The table `objects` has a row for each key, with the columns object, key, resource, namespace,
    name, revision, create_revision, version, lease and size.

    field(object, 'spec.containers[0].image') reads a field, and field(object) the whole value.
    Lists and maps come as JSON, for json_each() and the operator ->>.
    """
    text = _read_query() if text is None else text
    with where.open(secrets) as inspector:
        answer = query(inspector, text, when, Limits(timeout, max_memory << 20))
    if output == "json":
        say_json(_json(answer), indent=None)
    else:
        for line in _csv(answer) if output == "csv" else _table(answer):
            say(line, styles={})
    warnings = (f"Warning: {each}" for each in answer.warnings)
    count = "1 row" if len(answer.rows) == 1 else f"{len(answer.rows):,} rows"
    say_reach(where, inspector, answer.reach, f"{count} as of {answer.moment}", *warnings)
    return 0


def _read_query() -> str:
    if sys.stdin.isatty():
        raise CommandUsageError(
            'missing QUERY: try kvshim sql "SELECT resource, count(*) FROM objects GROUP BY 1"'
        )
    await_input()
    text = sys.stdin.buffer.read(_QUERY_BYTES_MAX + 1)
    if len(text) > _QUERY_BYTES_MAX:
        raise CommandUsageError("the query on stdin is longer than 1 MiB: check the input")
    try:
        return decode_text(text, errors="surrogateescape")
    except ValueError as reason:
        raise CommandUsageError(f"cannot read the query on stdin: {reason}") from None


def _text(cell: Cell) -> str:
    return printable(cell.hex() if isinstance(cell, bytes) else "" if cell is None else str(cell))


def _table(answer: QueryResult) -> Iterator[str]:
    rows = [answer.columns, *answer.rows]
    widths = [0] * len(answer.columns)
    for row in rows:
        for column, length in enumerate(len(_text(cell)) for cell in row):
            if widths[column] < length <= _PADDED_CHARACTERS_MAX:
                widths[column] = length
    for row in rows:
        yield "  ".join(map(str.ljust, map(_text, row), widths, strict=False)).rstrip()


def _csv(answer: QueryResult) -> Iterator[str]:
    for row in (answer.columns, *answer.rows):
        yield ",".join(map(_csv_cell, row))


def _csv_cell(cell: Cell) -> str:
    """Text is always quoted, since spreadsheets also split at semicolons."""
    text = _text(cell)
    if not isinstance(cell, str | bytes):
        return text
    mark = "'" if _FORMULA.match(text) else ""
    return '"' + mark + text.replace('"', '""') + '"'


def _json(answer: QueryResult) -> dict[str, object]:
    return {
        "columns": answer.columns,
        "rows": [list(map(_json_cell, row)) for row in answer.rows],
        "warnings": answer.warnings,
        "as_of": moment_json(answer.moment),
        "kept": reach_json(answer.reach),
    }


def _json_cell(cell: Cell) -> Cell:
    has_no_json = isinstance(cell, bytes) or (isinstance(cell, float) and math.isinf(cell))
    return _text(cell) if has_no_json else cell
