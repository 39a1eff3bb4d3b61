"""The source and the manual avoid words that operators of etcd and PostgreSQL do not use."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.project.sources import ROOT, modules

# Only phrases that are wrong in any sentence. A space also matches a line break or an underscore.
INSTEAD_OF = {
    "anew": "again",
    "for good": "permanently",
    "mend(s|ed|ing)?": "fix",
    "lies? (in|on|behind)": "is in, is on, is after",
    "cuts? short": "interrupted",
    "obey(s|ed)?": "supported, respected",
    "leave it away": "omit it",
    "is no (directory|file|folder)": "is not a ...",
}
PATTERNS = {
    re.compile(rf"{phrase}(?![a-z])".replace(" ", r"[\s_]+")): advice
    for phrase, advice in INSTEAD_OF.items()
}

# Scripts match the `msg` of log lines, so these keep their released spelling.
RELEASED = (LogEvent.BEGUN_APART.value, LogEvent.BACKUP_BESIDE_DATA.value)
RELEASED += ("def begin_anew",)  # programs call this method


def offences(text: str) -> Iterator[str]:
    for message in RELEASED:
        text = text.replace(message, "")
    text = re.sub(r"test_\w+", "", text.lower())  # the manual links to tests by name
    for pattern, advice in PATTERNS.items():
        for found in pattern.finditer(text):
            # A lookbehind in the pattern would make the search much slower.
            if not text[found.start() - 1 : found.start()].isalpha():
                line = text.count("\n", 0, found.start()) + 1
                yield f"{line}: {found[0]!r}: write {advice!r}"


def files() -> list[Path]:
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "tests/system/weeks/README.md"]
    return [*(path for _, path in modules()), *pages]


def test_source_and_manual_use_plain_words():
    offenders = [
        f"{path.relative_to(ROOT)}:{offence}"
        for path in files()
        for offence in offences(path.read_text())
    ]
    assert not offenders, "\n".join(offenders)


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("Mend it, or it is gone for\n    good.", 2),
        ("def start_anew(): ...", 1),
        ("We recommend a command that applies in all cases.", 0),
        (LogEvent.BEGUN_APART.value, 0),
    ],
)
def test_only_whole_phrases_count(text: str, count: int):
    assert len(list(offences(text))) == count
