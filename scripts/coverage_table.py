"""Prints line coverage by package from coverage.py's JSON report, for `make coverage`."""

import json
import sys
from collections import Counter
from pathlib import Path


def main(report: Path) -> None:
    statements: Counter[str] = Counter()
    missed: Counter[str] = Counter()
    for name, file in json.loads(report.read_text())["files"].items():
        package = "/".join(Path(name).parent.parts[:2])
        statements[package] += file["summary"]["num_statements"]
        missed[package] += file["summary"]["missing_lines"]
    print(f"{'package':<20}{'statements':>11}{'missed':>8}{'covered':>9}")
    for package in sorted(+statements):
        print(row(package, statements[package], missed[package]))
    print(row("total", statements.total(), missed.total()))


def row(name: str, statements: int, missed: int) -> str:
    return f"{name:<20}{statements:>11}{missed:>8}{1 - missed / statements:>9.1%}"


if __name__ == "__main__":
    main(Path(sys.argv[1]))
