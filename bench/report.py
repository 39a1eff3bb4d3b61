"""Reports a run: as a table on the terminal, a file with all rounds, and a table for the manual."""

import datetime
import json
import os
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from bench import page, versions
from bench.figures import OURS, Line, lines
from bench.load import ROOT

DIRECTORY = ROOT / "build" / "bench"
"""Runs are saved here, untracked by git. `bench.publish` inserts their tables into the manual."""

_SIZES = {
    "day": "{day_objects:,} objects, {day_live_seconds} s of requests",
    "upkeep": "{day_objects:,} objects, a delete of {large_objects:,}",
    "kube3 burst": "Kubernetes {kubernetes}, {kube_nodes:,} nodes and {kube_pods:,} pods",
    "kube1": "Kubernetes {kubernetes}, one node",
    "waits": "kube-apiserver {api_server}, {applied_objects:,} applied objects",
    "waits3": "kube-apiserver {api_server}, {read_seconds:g} s of each kind of read",
    "progress": "kube-apiserver {api_server}, {progress_pods:,} pods",
    "cpu": "{listed_keys:,} objects of {value_bytes:,} bytes",
    "large lag start": "{large_objects:,} objects of {value_bytes:,} bytes",
    "idle calm": "no objects",
    "hour log": "{hour_rate} updates a second to {objects:,} objects for {hour_seconds:,.0f} s",
}
_USUAL_SIZE = "{objects:,} objects of {value_bytes:,} bytes"


def print_table(run: dict[str, Any], console: Console) -> None:
    """Print each server's medians, their ratio, and the goals with their verdicts."""
    console.print(f"{run['what']}, {run['date'][:10]}")
    table = Table()
    header, *rows = cells(run)
    for number, name in enumerate(header):
        table.add_column(name, justify="left" if number == 0 else "right")
    colours = {"met": "green", "not met": "red"}
    previous = ""
    for line, row in zip(lines(run), rows, strict=True):
        if previous != (previous := line.figure.measurement):
            table.add_section()
            table.add_row(f"[bold]{previous}[/]: {_size(previous, run)}")
        verdict = row[-1]
        coloured = f"[{colours[verdict]}]{verdict}[/]" if verdict else ""
        table.add_row(*row[:-1], coloured)
    console.print(table)
    met = [line.verdict for line in lines(run) if line.verdict]
    failed = [f"Failed: {what}: {why}" for what, why in sorted(run["failures"].items())]
    for sentence in [f"Goals met: {met.count('met')} of {len(met)}.", *sentences(run), *failed]:
        console.print(sentence, highlight=False, markup=False)


def save(run: dict[str, Any], directory: Path = DIRECTORY) -> Path:
    """Write the run's file, which `bench.publish` reads; returns its path."""
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / f"{run['date'][:10]}-{run['what']}.json"
    path.write_text(json.dumps(run, indent=1) + "\n")
    return path


def save_table(what: str, table: str) -> Path:
    """Save the finished table of a command that has its own layout, for the section `what`."""
    date = datetime.datetime.now(datetime.UTC).date().isoformat()
    note = (
        f"{date}: one run; kvshim {versions.Program.now().version}. Machine: {os.cpu_count()}"
        f" cores, with a load average of {os.getloadavg()[1]:.1f} at the end."
    )
    return save({"what": what, "date": date, "tables": {what: f"{table}\n{note}\n"}})


def cells(run: dict[str, Any]) -> list[list[str]]:
    """Return the table: a header, then one row per figure."""
    servers = [server for server in run["versions"] if _appears(server, run)]
    table = [["median", *servers, "ratio", "runs", "goal", ""]]
    for line in lines(run):
        numbers = [_number(line, server) for server in servers]
        divisor = round(line.medians.get(line.figure.beside, 0), line.figure.digits)
        ratio = f"{line.ratio:.2f}" if line.ratio is not None and divisor else ""
        figure = line.figure
        runs = sum(
            one["server"] == OURS and figure.name in one["figures"] for one in run["records"]
        )
        table.append([figure.label, *numbers, ratio, str(runs), figure.goal_text(), line.verdict])
    return table


def sentences(run: dict[str, Any]) -> list[str]:
    """Return the notes that a reader needs to interpret the figures."""
    machine = run["machine"]
    found = [f"Machine: {machine['cores']} cores, {machine['system']}."]
    if run["records"]:
        shares = [record["other_cpu_share"] for record in run["records"]]
        found.append(
            f"Other programs used {sum(shares) / len(shares):.2f} cores on average, at most "
            f"{max(shares):.2f} in a trial."
        )
    return found + sorted({record["details"].get("note", "") for record in run["records"]} - {""})


def markdown(run: dict[str, Any]) -> str:
    """Format the table and its notes for the manual, without goals and empty columns."""
    header, *rows = [row[:-2] for row in cells(run)]
    header = [column_title(cell, run) for cell in header]
    columns = [column for column in zip(header, *rows, strict=True) if any(column[1:])]
    sizes = "; ".join(dict.fromkeys(_size(name, run) for name in run["measurements"]))
    return (
        f"{page.table(list(zip(*columns, strict=True)))}\n"
        f"{run['date'][:10]}: {sizes}; kvshim {run['versions'][OURS]}.\n"
        f"{' '.join(sentences(run))}\n"
    )


def column_title(name: str, run: dict[str, Any]) -> str:
    """Add the number of its version to a server's name."""
    return " ".join([name, *run["versions"].get(name, "").replace(",", "").split()[:1]])


def _size(measurement: str, run: dict[str, Any]) -> str:
    found = (size for names, size in _SIZES.items() if measurement in names.split())
    return next(found, _USUAL_SIZE).format(
        kubernetes=run.get("kubernetes"), api_server=run.get("api_server"), **run["scale"]
    )


def _appears(server: str, run: dict[str, Any]) -> bool:
    return any(server in found for found in run["medians"].values())


def _number(line: Line, server: str) -> str:
    value = line.medians.get(server)
    return "" if value is None else f"{value:,.{line.figure.digits}f}"
