"""The ten figures that open docs/performance.md, their chart, and the README's table. Pure.

They are read from the page's own tables, so they cannot differ from those.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from bench import ha_page, page
from bench.goals import FIGURES, Better

HEADLINES = (  # a figure, its label, its unit, and its column in the README
    ("day_gb", "Disk writes a day, with backups", "GB", "disk writes a day"),
    ("day_cpu_minutes", "CPU time a day, with backups", "min", "CPU a day"),
    ("day_requests_rss_mib", "Memory (RSS) with 30,000 objects", "MiB", "memory (RSS)"),
    ("day_requests_anonymous_mib", "The anonymous part of that", "MiB", "of that, anonymous"),
    ("day_backup_rss_mib", "Memory (RSS) during a full backup", "MiB", "RSS during a backup"),
    ("idle_rss_mib", "Memory (RSS) of an empty node", "MiB", "RSS when empty"),
    ("burst_cpu_seconds", "CPU time for 1,200 pods at once, 3 nodes", "s", ""),
    ("kill_median", "Failover after the leader is killed", "ms", "failover"),
    ("three_writes_per_second", "Writes a second, 3 nodes", "", "writes/s, 3 nodes"),
    ("three_gets_per_second", "Reads a second, 3 nodes", "", ""),
)

_BAR_LEFT, _BAR_WIDTH, _ROW_HEIGHT = 300, 340, 42
_COLOURS = {"kvshim": "#0969da", "etcd": "#afb8c1"}


@dataclass(frozen=True, slots=True)
class Headline:
    """One figure, as the page prints it."""

    label: str
    column: str
    better: Better
    values: dict[str, str]
    """With their unit, by server."""
    version: str
    runs: str


def read(text: str) -> list[Headline]:
    """Find the figures in the page. Raises `KeyError` if one is missing."""
    figures = {figure.name: figure for figure in (*FIGURES, ha_page.FAILOVER)}
    sections = {one: body for name, body in page.sections(text).items() for one in name.split()}
    found = []
    for name, label, unit, column in HEADLINES:
        figure = figures[name]
        header, *rows = page.rows_of(sections[figure.measurement])
        titles = {title.split()[0]: title for title in header}
        cells = dict(zip(titles, {row[0]: row for row in rows}[figure.label], strict=True))
        values = {server: f"{cells[server]} {unit}".strip() for server in _COLOURS}
        version = titles["kvshim"].split()[1]
        found.append(Headline(label, column, figure.better, values, version, cells["runs"]))
    return found


def summary(headlines: Sequence[Headline]) -> str:
    """Format the table under the chart."""
    rows = [[one.label, *one.values.values(), one.runs, one.version] for one in headlines]
    return page.table([["", *_COLOURS, "runs", "version of kvshim"], *rows])


def readme(headlines: Sequence[Headline]) -> str:
    """Format the README's table. A figure of another version than the first says so."""
    shown, version = [one for one in headlines if one.column], headlines[0].version
    ours = [
        one.values["kvshim"] + ("" if one.version == version else f" ({one.version})")
        for one in shown
    ]
    return page.table(
        [
            ["[on 2 cores](docs/performance.md)", *(one.column for one in shown)],
            [f"kvshim {version}", *ours],
            ["etcd 3.7", *(one.values["etcd"] for one in shown)],
        ]
    )


def chart(headlines: Sequence[Headline]) -> str:
    """Draw a pair of bars for each figure, as SVG. Each pair has its own scale, from zero."""
    parts, top = [], 14
    for better in (Better.LOWER, Better.HIGHER):
        title = f"{better.value.capitalize()} is better"
        parts.append(f'<text x="16" y="{top + 14}" font-weight="bold">{title}</text>')
        top += 28
        for one in headlines:
            if one.better is better:
                parts += _bars(one, top)
                top += _ROW_HEIGHT
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="780" height="{top}"'
        f' viewBox="0 0 780 {top}" font-family="sans-serif" font-size="13" fill="#1f2328">\n'
        f'<rect width="780" height="{top}" rx="6" fill="#fff"/>\n' + "\n".join(parts) + "\n</svg>\n"
    )


def _bars(headline: Headline, top: int) -> list[str]:
    numbers = {
        who: float(text.split()[0].replace(",", "")) for who, text in headline.values.items()
    }
    parts = [f'<text x="16" y="{top + 19}">{headline.label}</text>']
    for y, (server, colour) in zip((top, top + 15), _COLOURS.items(), strict=True):
        width = round(_BAR_WIDTH * numbers[server] / max(numbers.values()))
        parts += [
            f'<rect x="{_BAR_LEFT}" y="{y}" width="{width}" height="13" fill="{colour}"/>',
            f'<text x="{_BAR_LEFT + width + 6}" y="{y + 11}" font-size="12">'
            f"{server}: {headline.values[server]}</text>",
        ]
    return parts
