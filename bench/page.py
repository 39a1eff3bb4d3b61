"""Reads and replaces the generated sections of a page. Pure.

A section is the text between a comment such as `<!-- figures: load get -->`, which names its
measurements, and the next `<!-- end -->`.
"""

import re
from collections.abc import Sequence

_SECTION = re.compile(r"(<!-- figures: ([^>]+) -->\n)(.*?)(?=<!-- end -->)", re.DOTALL)


def sections(page: str) -> dict[str, str]:
    """Return the text of each section, by its name."""
    return {found[2]: found[3] for found in _SECTION.finditer(page)}


def replaced(page: str, name: str, text: str) -> str:
    """Return the page with another text in one section. Raises `ValueError` if it is missing."""
    if name not in sections(page):
        raise ValueError(f"the page has no place for figures of {name!r}")
    return _SECTION.sub(lambda found: found[1] + text if found[2] == name else found[0], page)


def table(rows: Sequence[Sequence[str]]) -> str:
    """Format a Markdown table of numbers. The first row is its header."""
    ruler = ["---", *["---:"] * (len(rows[0]) - 1)]
    return "".join(f"| {' | '.join(row)} |\n" for row in (rows[0], ruler, *rows[1:]))


def rows_of(section: str) -> list[list[str]]:
    """Parse what `table` has written."""
    header, _, *rows = [line[2:-2].split(" | ") for line in section.splitlines() if line[:1] == "|"]
    return [header, *rows]
