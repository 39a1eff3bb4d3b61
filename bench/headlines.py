"""The figures of docs/performance.md, their chart, and the README's table. Pure.

They are read from the tables of bench/README.md, so they cannot differ from those.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from bench import ha_page, page
from bench.goals import FIGURES, Better

HEADLINES = (  # a figure, its label, its unit, and whether the README has it
    ("day_gb", "Disk writes a day, at ten writes a second", "GB", False),
    ("day_scratch_gb", "Scratch files, if they reach the disk", "GB", False),
    ("day_cpu_minutes", "CPU time a day, with backups", "min", False),
    ("day_requests_rss_mib", "Memory (RSS), 30,000 objects, backups on", "MiB", False),
    ("day_requests_anonymous_mib", "Unreclaimable memory, with those objects", "MiB", False),
    ("day_backup_anonymous_mib", "Unreclaimable memory during their full backup", "MiB", False),
    ("idle_rss_mib", "Memory (RSS) of an empty node", "MiB", True),
    ("waits_list_ms", "Consistent LIST of ten objects, 15 a second", "ms", True),
    ("waits_apply_seconds", "kubectl apply of 200 new objects", "s", False),
    ("waits_reapply_seconds", "kubectl apply of 200 changed objects", "s", False),
    ("burst_cpu_seconds", "CPU time for 1,200 pods at once, 3 nodes", "s", False),
    ("kill_median", "Failover after the leader is killed", "ms", True),
    ("three_writes_per_second", "Writes a second, 3 nodes", "", False),
    ("three_gets_per_second", "Reads a second, 3 nodes", "", False),
)

_K3S_ROWS = ("disk writes, KiB a second", "CPU, % of a core", "anonymous memory, MiB")
_K3S_STORES = {
    "kvshim": "on kvshim, with backups",
    "etcd": "on its etcd",
    "SQLite": "on its SQLite",
}

_SERVERS = {
    "kvshim": "kvshim",
    "kvshim-5m": "kvshim, `5m`",
    "etcd": "etcd",
    "etcd-1s": "etcd, `1s`",
    "etcd-5m": "etcd, `5m`",
}
_BAR_LEFT, _BAR_WIDTH, _ROW_HEIGHT = 300, 340, 42
_COLOURS = {"kvshim": "#0969da", "etcd": "#afb8c1"}


@dataclass(frozen=True, slots=True)
class Headline:
    """One figure, as the page prints it."""

    name: str
    label: str
    in_readme: bool
    better: Better
    values: dict[str, str]
    """With their unit, by server; empty if it was not measured."""
    version: str
    runs: str


def read(text: str) -> list[Headline]:
    """Find the figures in the page. Raises `KeyError` if one is missing."""
    figures = {figure.name: figure for figure in (*FIGURES, ha_page.FAILOVER)}
    sections = {one: body for name, body in page.sections(text).items() for one in name.split()}
    found = []
    for name, label, unit, in_readme in HEADLINES:
        figure = figures[name]
        header, *rows = page.rows_of(sections[figure.measurement])
        titles = {title.split()[0]: title for title in header}
        cells = dict(zip(titles, {row[0]: row for row in rows}[figure.label], strict=True))
        values = {
            server: f"{cells[server]} {unit}".strip() if cells.get(server) else ""
            for server in _SERVERS
        }
        version = titles["kvshim"].split()[1]
        found.append(
            Headline(name, label, in_readme, figure.better, values, version, cells["runs"])
        )
    return found


def summary(headlines: Sequence[Headline]) -> str:
    """Format the table under the chart."""
    rows = [[one.label, *one.values.values(), one.runs, one.version] for one in headlines]
    return _table([["", *_SERVERS.values(), "runs", "version of kvshim"], *rows])


def readme(headlines: Sequence[Headline]) -> str:
    """Format the README's table. A figure of another version than the first says so."""
    shown = [one for one in headlines if one.in_readme]
    version = shown[0].version
    rows = [[f"[kvshim {version} and etcd 3.7 alone](docs/performance.md)", *_COLOURS, "runs"]]
    for one in shown:
        label = one.label if one.version == version else f"{one.label} ({one.version})"
        rows.append([label, *(one.values[who] for who in _COLOURS), one.runs])
    return _table(rows)


def beside_k3s(text: str) -> str:
    """Format the README's table of an idle K3s, from the page."""
    header, *rows = page.rows_of(page.sections(text)["idle-k3s"])
    columns = [0, *map(header.index, _K3S_STORES)]
    chosen = [[row[column] for column in columns] for row in rows if row[0] in _K3S_ROWS]
    title = "[a whole idle K3s server](bench/README.md#an-idle-k3s-server)"
    return page.table([[title, *_K3S_STORES.values()], *chosen])


def _table(rows: Sequence[Sequence[str]]) -> str:
    """Without the columns of servers that were not measured."""
    columns = [column for column in zip(*rows, strict=True) if any(column[1:])]
    return page.table(list(zip(*columns, strict=True)))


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
    numbers = {who: float(headline.values[who].split()[0].replace(",", "")) for who in _COLOURS}
    parts = [f'<text x="16" y="{top + 19}">{headline.label}</text>']
    for y, (server, colour) in zip((top, top + 15), _COLOURS.items(), strict=True):
        width = round(_BAR_WIDTH * numbers[server] / max(numbers.values()))
        parts += [
            f'<rect x="{_BAR_LEFT}" y="{y}" width="{width}" height="13" fill="{colour}"/>',
            f'<text x="{_BAR_LEFT + width + 6}" y="{y + 11}" font-size="12">'
            f"{server}: {headline.values[server]}</text>",
        ]
    return parts
