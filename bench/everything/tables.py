"""The table of all rows, and that of the worst ones. Pure."""

from collections.abc import Mapping
from dataclasses import astuple

from bench import page
from bench.everything.meter import RowCost
from tests.support.datastore import Kind

Costs = Mapping[str, Mapping[tuple[Kind, int], RowCost]]
"""By the row's name, and then by the server and the number of objects."""

FIGURES = ("CPU, s", "MiB", "silence, s", "pause, s")
_DIGITS = (2, 0, 1, 2)

MARKS = RowCost(cpu_seconds=5, mib=100, silence_seconds=3, pause_seconds=0.3)
ETCD_MULTIPLE = 1.5
CPU_MARK_MIN = 0.25
"""Nobody notices less, whatever etcd needs."""
WORST = 10

RULE = (
    "A row's excess is the largest of its figures, each divided by its mark: "
    f"{MARKS.mib:g} MiB, {MARKS.silence_seconds:g} s of silence, a pause of "
    f"{MARKS.pause_seconds:g} s, and {ETCD_MULTIPLE:g} times etcd's CPU time but at least "
    f"{CPU_MARK_MIN:g} s, or {MARKS.cpu_seconds:g} s without etcd."
)


def all_rows(costs: Costs, sizes: list[int]) -> str:
    """Each cell has a figure for each size."""
    header = [" / ".join(f"{size:,}" for size in sizes) + " objects"]
    header += [*FIGURES, *(f"etcd: {name}" for name in FIGURES)]
    rows = [
        [name]
        + [
            " / ".join(filter(None, cell))
            for kind in (Kind.KVSHIM, Kind.ETCD)
            for cell in zip(*(cells(found.get((kind, size))) for size in sizes), strict=True)
        ]
        for name, found in costs.items()
    ]
    return page.table([header, *rows])


def worst_rows(costs: Costs, size: int) -> str:
    """The rows with the largest excess at this size, by `RULE`."""
    rows = []
    for name, found in costs.items():
        if ours := found.get((Kind.KVSHIM, size)):
            etcd = found.get((Kind.ETCD, size))
            rows.append((*_excess(ours, etcd), name, *cells(ours), cells(etcd)[0]))
    header = [f"the worst at {size:,} objects", "excess", "in", *FIGURES, f"etcd: {FIGURES[0]}"]
    worst = sorted(rows, reverse=True)[:WORST]
    return page.table([header, *([name, f"{by:.1f}", of, *rest] for by, of, name, *rest in worst)])


def cells(cost: RowCost | None) -> list[str]:
    """One text for each of `FIGURES`."""
    values = astuple(cost) if cost else [None] * len(FIGURES)
    pairs = zip(values, _DIGITS, strict=True)
    return ["" if value is None else f"{value:.{digits}f}" for value, digits in pairs]


def _excess(ours: RowCost, etcd: RowCost | None) -> tuple[float, str]:
    marks = list(astuple(MARKS))
    if etcd:
        marks[0] = max(ETCD_MULTIPLE * etcd.cpu_seconds, CPU_MARK_MIN)
    return max(
        ((value or 0) / mark, figure.partition(",")[0])
        for value, mark, figure in zip(astuple(ours), marks, FIGURES, strict=True)
    )
