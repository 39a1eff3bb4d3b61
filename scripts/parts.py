"""Reads the table of parts, .ci/parts.toml: runs a part, lists them, and writes their page.

It records no result: `scripts.gate` does. It needs only the standard library, and runs in the root
of the checkout.
"""

import argparse
import os
import re
import shlex
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

TABLE = Path(".ci/parts.toml")
PAGE = Path("docs/dev/suites.md")
COMPILED = "build/compiled/bin/kvshim"


class PartsError(Exception):
    """The parts cannot run. The text says what to do."""


class Tier(StrEnum):
    """What a release requires of a part."""

    COMMIT = "commit"
    CODE = "code"
    ROTATION = "rotation"


@dataclass(frozen=True, slots=True)
class Part:
    """An entry of the table, whose first lines describe the fields."""

    name: str
    run: list[str]
    minutes: int = 0
    about: str = ""
    after: str = ""
    tier: Tier = Tier.ROTATION
    make: str = ""
    cases: dict[str, str] = field(default_factory=dict)
    debian: str = ""
    large: bool = False
    variables: str = ""

    @property
    def can_run(self) -> bool:
        """Whether the variables that it needs are set."""
        return all(map(os.environ.get, self.variables.split()))

    @property
    def is_in_gate(self) -> bool:
        """Whether a release needs a pass."""
        return self.tier is not Tier.ROTATION

    @property
    def run_names(self) -> list[str]:
        """The names that have a mark and a result: one for each case, or else its own."""
        return [f"{self.name}-{case}" for case in self.cases] or [self.name]


def table() -> list[Part]:
    """All parts, in the order in which they run."""
    return [
        Part(name, tier=Tier(entry.pop("tier", Tier.ROTATION)), **entry)
        for name, entry in tomllib.loads(TABLE.read_text()).items()
    ]


def runs() -> dict[str, Part]:
    """The part of each name that has a result."""
    return {name: part for part in table() for name in part.run_names}


def expand(names: list[str]) -> list[str]:
    """These names, with its cases in place of a part. Raises `PartsError` for an unknown one."""
    known = {part.name: part.run_names for part in table()} | {name: [name] for name in runs()}
    if unknown := [name for name in names if name not in known]:
        raise PartsError(f"unknown part {unknown[0]!r}; choose from: {' '.join(known)}")
    return [each for name in names for each in known[name]]


def script(name: str) -> str:
    """The script for bash that runs a part, or one of its cases."""
    names = expand([name])
    part = runs()[names[0]]
    targets = part.make.split()
    lines = [". .ci/tests", *(f"make {target} || exit" for target in targets)]
    lines.append(f"export KVSHIM_PROGRAM={COMPILED if 'wheel' in targets else ''}")
    for each in names:
        lines.append("mark=" + shlex.quote(f'nightly(part="{each}")'))
        for command in part.run:
            lines += [f"echo {shlex.quote(f'--- {each}: {command}')}", f"{command} || failed=1"]
    return "\n".join(["failed=0", *lines, "exit $failed"])


def page() -> str:
    """The page, with its two tables of parts brought up to date."""
    gate = [part for part in table() if part.is_in_gate]
    rotation = [part for part in table() if not part.is_in_gate]
    tables = ("".join(_rows(parts)) for parts in (gate, rotation))
    return re.sub(r"(?m)^\| part \|.*\n(\|.*\n)*", lambda _: next(tables), PAGE.read_text())


def _rows(parts: list[Part]) -> Iterator[str]:
    yield "| part | minutes | what it runs | run it after changing |\n|---|--:|---|---|\n"
    for part in parts:
        needs = f"; needs `{part.debian}`" if part.debian else ""
        yield f"| `{part.name}` | {part.minutes} | {part.about}{needs} | {part.after} |\n"
        for case, about in part.cases.items():
            yield f"| `{part.name}-{case}` | | {about} | |\n"


def main() -> None:
    """Carry out one command."""
    parser = argparse.ArgumentParser("python -m scripts.parts", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("run", help="run a part, or one of its cases").add_argument("name")
    listing = commands.add_parser("list", help="print the names that have a result")
    listing.add_argument("only", nargs="?", choices=("gate", "large"))
    commands.add_parser("debian-packages", help="print the packages that the parts need")
    commands.add_parser("page", help=f"rewrite the tables in {PAGE}")
    options = parser.parse_args()
    match options.command:
        case "run":
            os.execvp("bash", ["bash", "-c", script(options.name)])
        case "list":
            for name, part in runs().items():
                if {"gate": part.is_in_gate, "large": part.large, None: True}[options.only]:
                    print(name)
        case "debian-packages":
            print(*sorted({package for part in table() for package in part.debian.split()}))
        case "page":
            PAGE.write_text(page())


if __name__ == "__main__":
    try:
        main()
    except PartsError as error:
        sys.exit(str(error))
