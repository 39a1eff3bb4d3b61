"""`python -m bench.publish RUN.json...`: puts saved runs into the manual, its chart and the README.

A table of bench/README.md is replaced if the runs have all of its measurements, by the medians
of all their rounds. Any other table stays as it is, with the version that it names. To publish a
measurement that has no table yet, first give it a section with its method.
"""

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench import figures, ha_page, headlines, page, report
from bench.load import ROOT

PAGE = Path("bench/README.md")
MANUAL = Path("docs/performance.md")
CHART = Path("docs/performance.svg")
README = Path("README.md")

Run = dict[str, Any]


def with_tables(text: str, runs: Sequence[Run]) -> str:
    """Return the page with the runs' tables. Raises `ValueError` for a run that has none there."""
    names = list(page.sections(text))
    for run in runs:
        tables = ha_page.manual_tables(run) if "kill" in run else run.get("tables", {})
        for name in tables.keys() & names:
            text = page.replaced(text, name, tables[name])
        measured = {*tables, *_completed(run)}
        if measured and measured.isdisjoint(" ".join(names).split()):
            raise ValueError(f"the page has no place for figures of {min(measured)!r}")
    completed = set[str]().union(*map(_completed, runs))
    for name in names:
        if completed.issuperset(name.split()):
            text = page.replaced(text, name, report.markdown(_merged(runs, name.split())))
    return text


def generated(runs: Sequence[Run], root: Path = ROOT) -> dict[Path, str]:
    """Return the new text of the tables, the manual, the chart and the README."""
    text = with_tables((root / PAGE).read_text(), runs)
    found = headlines.read(text)
    manual, readme = (root / MANUAL).read_text(), (root / README).read_text()
    readme = page.replaced(readme, "idle-k3s", headlines.beside_k3s(text))
    return {
        root / PAGE: text,
        root / MANUAL: page.replaced(manual, "headlines", headlines.summary(found)),
        root / CHART: headlines.chart(found),
        root / README: page.replaced(readme, "headlines", headlines.readme(found)),
    }


def _completed(run: Run) -> set[str]:
    failed = {what.split()[0] for what in run.get("failures", ())}
    return set(run.get("measurements", ())) - failed


def _merged(runs: Sequence[Run], names: Sequence[str]) -> Run:
    runs = [run for run in runs if not _completed(run).isdisjoint(names)]
    last = runs[-1]
    if any((run["versions"], run["scale"]) != (last["versions"], last["scale"]) for run in runs):
        raise ValueError(f"the runs of {', '.join(names)} differ in their versions or sizes")
    records = [
        record
        for run in runs
        for record in run["records"]
        if record["measurement"] in _completed(run).intersection(names)
    ]
    return last | {"measurements": names, "medians": figures.medians(records), "records": records}


def main(files: Sequence[str]) -> int:
    """Name the tables that stay. Exit with 1 and a short error if a file or section is missing."""
    before = page.sections((ROOT / PAGE).read_text())
    try:
        texts = generated([json.loads(Path(file).read_text()) for file in files])
        for path, text in texts.items():
            path.write_text(text)
    except (OSError, ValueError, KeyError) as error:
        print(f"bench.publish: {error}", file=sys.stderr)
        return 1
    after = page.sections(texts[ROOT / PAGE])
    print("Unchanged:", ", ".join(name for name in after if after[name] == before[name]) or "none")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
