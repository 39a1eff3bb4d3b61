"""`python -m bench.publish RUN.json...`: inserts the tables of saved runs into the manual.

The page has a section for each kind of run, between two comments such as `<!-- figures: all -->`
and `<!-- end -->`. The text between them is replaced. The measurements under Kubernetes go to
the section `footprint`, from whichever runs have them; several rounds give their median.
"""

from __future__ import annotations

import json
import re
import sys
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from bench import figures, ha_page, report
from bench.goals import FOOTPRINT
from bench.load import ROOT

PAGE = ROOT / "docs" / "performance.md"
DISK = "disk"
INSPECT = "inspect"
"""Left out of a whole run: the page has its figures for two sizes, from `--only tenfold`."""


def publish(runs: Sequence[dict[str, Any]], page: Path = PAGE) -> None:
    """Replace the table for each run's kind. Raises `ValueError` if its section is missing."""
    text = page.read_text()
    for run in _by_section(runs):
        what = run["what"]
        table = ha_page.manual_page(run) if what == ha_page.WHAT else report.markdown(run)
        place = re.compile(rf"(<!-- figures: {re.escape(what)} -->\n).*?(<!-- end -->)", re.DOTALL)
        text, found = place.subn(lambda match, table=table: f"{match[1]}{table}{match[2]}", text)
        if not found:
            raise ValueError(f"{page.name} has no place for figures of {what!r}")
    page.write_text(text)


def _by_section(runs: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Move the measurements under Kubernetes, and that of disk writes, into runs of their own."""
    others, footprints = [], []
    for run in runs:
        names = set(run.get("measurements", ()))
        if names.isdisjoint((*FOOTPRINT, DISK)):
            others.append(run)
            continue
        if not names.isdisjoint(FOOTPRINT):
            footprints.append(_only(run, FOOTPRINT))
        if DISK in names:
            others.append(_only(run, [DISK]) | {"what": DISK})
        if rest := names.difference(FOOTPRINT, [DISK, INSPECT]):
            others.append(_only(run, rest))
    return [*others, _merged(footprints)] if footprints else others


def _only(run: dict[str, Any], names: Collection[str]) -> dict[str, Any]:
    records = [record for record in run["records"] if record["measurement"] in names]
    return run | {
        "measurements": [name for name in run["measurements"] if name in names],
        "rounds": {name: count for name, count in run["rounds"].items() if name in names},
        "medians": figures.medians(records),
        "records": records,
        "failures": {key: why for key, why in run["failures"].items() if key.split()[0] in names},
    }


def _merged(runs: Sequence[dict[str, Any]]) -> dict[str, Any]:
    last = runs[-1]
    if any((run["versions"], run["scale"]) != (last["versions"], last["scale"]) for run in runs):
        raise ValueError("the runs under Kubernetes differ in their versions or sizes")
    records = [record for run in runs for record in run["records"]]
    rounds = sum((Counter(run["rounds"]) for run in runs), Counter[str]())
    return last | {
        "what": "footprint",
        "measurements": list(rounds),
        "rounds": rounds,
        "medians": figures.medians(records),
        "records": records,
        "failures": {what: why for run in runs for what, why in run["failures"].items()},
    }


def main(files: Sequence[str]) -> int:
    """Exit with 1 and a short error if a file or its section is missing."""
    try:
        publish([json.loads(Path(file).read_text()) for file in files])
    except (OSError, ValueError, KeyError) as error:
        print(f"bench.publish: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
