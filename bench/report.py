"""Reports a run: as a table on the terminal, a file with all rounds, and a table for the manual."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from bench.figures import Line, lines
from bench.goals import FOOTPRINT
from bench.load import ROOT

DIRECTORY = ROOT / "build" / "bench"
"""Runs are saved here, untracked by git. `bench.publish` inserts their tables into the manual."""


def print_table(run: dict[str, Any], console: Console) -> None:
    """Print each server's medians, their ratio, and the goals with their verdicts."""
    console.print(title(run))
    table = Table()
    header, *rows = cells(run)
    for number, name in enumerate(header):
        table.add_column(name, justify="left" if number == 0 else "right")
    colours = {"met": "green", "not met": "red"}
    for row in rows:
        verdict = row[-1]
        coloured = f"[{colours[verdict]}]{verdict}[/]" if verdict else ""
        table.add_row(*row[:-1], coloured)
    console.print(table)
    met = [line.verdict for line in lines(run) if line.verdict]
    for sentence in [f"Goals met: {met.count('met')} of {len(met)}.", *sentences(run)]:
        console.print(sentence, highlight=False, markup=False)


def save(run: dict[str, Any], directory: Path = DIRECTORY) -> Path:
    """Write the run's file, which `bench.publish` reads; returns its path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"{run['date'][:10]}-{run['what']}.json"
    path.write_text(json.dumps(run, indent=1) + "\n")
    return path


def title(run: dict[str, Any]) -> str:
    """Return a one-line title with the run's name, date and size."""
    scale = run["scale"]
    if set(run["measurements"]) <= set(FOOTPRINT):
        return (
            f"Kubernetes {run['kubernetes']}, {run['date'][:10]}: three members with "
            f"{scale['kube_nodes']:,} nodes and {scale['kube_pods']:,} pods; one with one node"
        )
    return (
        f"{run['what']}, {run['date'][:10]}: {scale['objects']:,} objects, large "
        f"{scale['large_objects']:,}, of {scale['value_bytes']:,} bytes"
    )


def cells(run: dict[str, Any]) -> list[list[str]]:
    """Return the table: a header, then one row per figure."""
    servers = [server for server in run["versions"] if _appears(server, run)]
    table = [["median", *servers, "ratio", "goal", ""]]
    for line in lines(run):
        numbers = [_number(line, server) for server in servers]
        ratio = "" if line.ratio is None else f"{line.ratio:.2f}"
        table.append([line.figure.label, *numbers, ratio, line.figure.goal_text(), line.verdict])
    return table


def sentences(run: dict[str, Any]) -> list[str]:
    """Return the notes that a reader needs to interpret the figures."""
    machine = run["machine"]
    found = [
        "Rounds: " + ", ".join(f"{name} {count}" for name, count in run["rounds"].items()) + ".",
        f"Machine: {machine['cores']} cores, {machine['memory_mib']:,} MiB, {machine['system']}, "
        f"Python {machine['python']}.",
    ]
    if run["records"]:
        shares = [record["other_cpu_share"] for record in run["records"]]
        found.append(
            f"Other programs used {sum(shares) / len(shares):.2f} cores on average, at most "
            f"{max(shares):.2f} in a trial."
        )
    found += sorted({record["details"].get("note", "") for record in run["records"]} - {""})
    return found + [f"Failed: {what}: {why}" for what, why in sorted(run["failures"].items())]


def markdown(run: dict[str, Any]) -> str:
    """Format the table and its notes for the manual, without goals."""
    header, *rows = [row[:-2] for row in cells(run)]
    versions = run["versions"]
    header = [f"{cell} {versions.get(cell, '')}".strip() for cell in header]
    ruler = ["---", *["---:"] * (len(header) - 1)]
    table = "\n".join(f"| {' | '.join(row)} |" for row in [header, ruler, *rows])
    facts = "\n".join(f"- {sentence.splitlines()[0]}" for sentence in sentences(run))
    return f"{title(run)}.\n\n{table}\n\n{facts}\n"


def _appears(server: str, run: dict[str, Any]) -> bool:
    return any(server in found for found in run["medians"].values())


def _number(line: Line, server: str) -> str:
    value = line.medians.get(server)
    return "" if value is None else f"{value:,.{line.figure.digits}f}"
