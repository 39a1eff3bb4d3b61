"""The recorded public surface, surface.txt: `make surface` records what the checkout has added.

Each line is a fact and, in brackets, the first release that had it. Recording only ever rewrites
the lines marked `unreleased`, or adds those of a new release from that release's own code.
"""

import argparse
import hashlib
import re
import subprocess
import tempfile
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import RELEASES
from tests.system.released.nodes import Version
from tests.system.released.surface_running import running_facts

FILE = Path(__file__).with_name("surface.txt")
TABLES = Path(__file__).with_name("surface_tables.py")
UNRELEASED = "unreleased"
CORRECTIONS_HEADING = "### Corrected results in"

Record = Mapping[str, str]
"""For each fact, the first release that had it, or `UNRELEASED`."""


def observe(commit: str | None, directory: Path) -> set[str]:
    """The facts of a commit; without one, those of the checkout and the program under test."""
    with Version.of(commit, directory) as version:
        tables = set(version.python(TABLES).splitlines())
        return tables | set(running_facts(version, tables)) | _make_targets(commit)


def _make_targets(commit: str | None) -> set[str]:
    if commit is None:
        makefile = (REPOSITORY / "Makefile").read_text()
    else:
        show = ["git", "-C", REPOSITORY, "show", f"{commit}:Makefile"]
        makefile = subprocess.check_output(show, text=True)
    rules = re.findall(r"(?m)^([a-z][a-z0-9 -]*):(?!=)", makefile)
    return {f"make {target}" for rule in rules for target in rule.split()}


def read(path: Path = FILE) -> dict[str, str]:
    lines = (line.removesuffix("]").rpartition("  [") for line in path.read_text().splitlines())
    return {fact: release for fact, _, release in lines}


def text_of(record: Record) -> str:
    return "".join(sorted(f"{fact}  [{release}]\n" for fact, release in record.items()))


def recorded(record: Record, facts: Collection[str], release: str = UNRELEASED) -> dict[str, str]:
    """The record with `facts` added. Released lines stay as they are, whatever `facts` lacks."""
    released = {fact: first for fact, first in record.items() if first != UNRELEASED}
    kept = {} if release == UNRELEASED else record
    return {**kept, **dict.fromkeys(facts, release), **released}


def digests(record: Record) -> dict[str, str]:
    """A hash of the lines of each release."""
    lines = {
        release: text_of({fact: first for fact, first in record.items() if first == release})
        for release in set(record.values()) - {UNRELEASED}
    }
    return {name: hashlib.sha256(text.encode()).hexdigest()[:16] for name, text in lines.items()}


def broken_promises(
    record: Record, facts: Collection[str], corrections: Mapping[str, str], changelog: str
) -> Iterator[str]:
    """Released facts that no longer hold, and corrections without a note or without a need.

    `corrections` has for each excused fact the start of its note in `changelog`.
    """
    for fact, release in sorted(record.items()):
        if release != UNRELEASED and not _holds(fact, facts) and fact not in corrections:
            yield f"{release} had this, and it is gone or has changed: {fact}"
    sections = re.findall(rf"(?ms)^{CORRECTIONS_HEADING} .*?(?=^#|\Z)", changelog)
    notes = [" ".join(note.split()) for text in sections for note in re.split(r"(?m)^- ", text)[1:]]
    for fact, passage in corrections.items():
        if record.get(fact, UNRELEASED) == UNRELEASED or fact in facts:
            yield f"this correction excuses nothing: {fact}"
        elif not passage or not any(note.startswith(passage) for note in notes):
            yield f'no note under "{CORRECTIONS_HEADING}" begins with "{passage}": {fact}'


def _holds(fact: str, facts: Collection[str]) -> bool:
    """A command that no longer requires an option still takes every command line that it took."""
    return fact in facts or re.sub(r"^(option .* requires) --.*", r"\1 no option", fact) in facts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", nargs="?", choices=RELEASES, help="record a new release instead")
    release = parser.parse_args().release
    before = read()
    if release in before.values():
        parser.error(f"{release} is already recorded, and its lines never change")
    with tempfile.TemporaryDirectory() as directory:
        facts = observe(RELEASES.get(release), Path(directory))
    after = recorded(before, facts, release or UNRELEASED)
    FILE.write_text(text_of(after))
    print(f"{FILE}: {len(after)} facts, {len(after.items() - before.items())} newly recorded.")
    if release:
        print(f'Add to DIGESTS in test_surface.py: "{release}": "{digests(after)[release]}"')


if __name__ == "__main__":
    main()
