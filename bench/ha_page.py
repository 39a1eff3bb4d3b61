"""Formats the results of `bench.ha` and their goals as Markdown. Pure."""

import statistics
from typing import Any

from bench.goals import Better, Figure
from bench.page import table
from bench.report import column_title

WHAT = "ha"
SERVERS = ("etcd", "kvshim")
FAILOVER = Figure("failover", "kill_median", "leader killed: median, ms", Better.LOWER, 0)
GAPS = (
    ("kill", "median", FAILOVER.label, "<= 1,200"),
    ("kill", "max", "leader killed: longest, ms", "<= 2,500"),
    ("stop", "median", "leader stopped: median, ms", ""),
    ("stop", "max", "leader stopped: longest, ms", "<= 100"),
)
_ANY_JOIN = (
    ("terms", "elections during the join", "0"),
    ("rss_peak_mib", "peak RSS of a member, MiB", "<= 0.2x etcd"),
    ("rss_peak_listed_mib", "the same after a full list at each member, MiB", "<= 0.2x etcd"),
    ("p99_before_ms", "latency of a write before the join, p99, ms", ""),
    ("p99_during_ms", "latency of a write during the join, p99, ms", "< 2x before"),
)
JOINS = {
    "join": (
        ("objects", "objects of 1 KiB in the store", ""),
        ("seconds", "time until the new member votes, s", "<= 8"),
        *_ANY_JOIN,
    ),
    "join_narrow": (("seconds", "over 100 Mbit/s: time until it votes, s", "<= 60"), *_ANY_JOIN),
}

Rows = list[list[str]]


def page(run: dict[str, Any]) -> str:
    """Format all figures with their goals."""
    return _noted(run, [_header(run), *_gaps(run), *_rates(run), *_joins(run)])


def manual_tables(run: dict[str, Any]) -> dict[str, str]:
    """Format the manual's sections: no goals, and no rates, which `make bench` supplies."""
    return {
        name: _noted(run, [row[:-1] for row in (_header(run), *rows)])
        for name, rows in (("failover", _gaps(run)), ("join", _joins(run)))
        if rows
    }


def _header(run: dict[str, Any]) -> list[str]:
    return ["figure", *(column_title(server, run) for server in SERVERS), "runs", "goal"]


def _noted(run: dict[str, Any], rows: Rows) -> str:
    machine = run["machine"]
    note = (
        f"{run['date'][:10]}: kvshim {run['versions']['kvshim']}. Machine: {machine['cores']}"
        f" cores, {machine['system']}, busy {100 * machine['busy_share']:.0f} % of the run."
    )
    if not run["unchanged"]:
        note += " The sources changed while it ran."
    return f"{table(rows)}\n{note}\n"


def _gaps(run: dict[str, Any]) -> Rows:
    rows = []
    for name, key, label, goal in GAPS:
        if found := run[name]:
            cells = [f"{1000 * found[who][key]:,.0f}" if who in found else "-" for who in SERVERS]
            rows.append([label, *cells, str(min(one["trials"] for one in found.values())), goal])
    return rows


def _rates(run: dict[str, Any]) -> Rows:
    if not (records := run["load"]["records"]):
        return []
    rows = [
        [f"{phase}{unit}", *_medians(records, key, phase)]
        for key, unit in (("per_second", "s a second"), ("p99_ms", ", p99, ms"))
        for phase in records[0][key]
    ]
    rows.append(["peak RSS of a member, MiB", *(_peak(records, who) for who in SERVERS)])
    return [[*row, str(records[-1]["round"]), ""] for row in rows]


def _joins(run: dict[str, Any]) -> Rows:
    rows = []
    for name, lines in JOINS.items():
        if found := run.get(name):
            runs = str(min(map(len, run["trials"][name].values())))
            for key, label, goal in lines:
                rows.append([label, *(_joined(found.get(who), key) for who in SERVERS), runs, goal])
    return rows


def _medians(records: list[dict[str, Any]], what: str, phase: str) -> list[str]:
    cells = []
    for kind in ("etcd", "kvshim"):
        values = [record[what][phase] for record in records if record["server"] == kind]
        cells.append(f"{statistics.median(values):,.0f}" if values else "-")
    return cells


def _peak(records: list[dict[str, Any]], kind: str) -> str:
    peaks = [max(r["rss_peak_mib"].values()) for r in records if r["server"] == kind]
    return f"{statistics.median(peaks):,.0f}" if peaks else "-"


def _joined(found: dict[str, Any] | None, key: str) -> str:
    if found is None:
        return "-"
    value = found[key]
    return f"{value:,}" if isinstance(value, int) else f"{value:,.1f}"
