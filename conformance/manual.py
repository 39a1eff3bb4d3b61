"""Sections of docs/dev/suites.md that are written from results."""

from tests.support.datastore import REPOSITORY

PAGE = REPOSITORY / "docs" / "dev" / "suites.md"


def shown(title: str) -> str:
    """The section that the page has: its title line and all below it."""
    _, found, below = PAGE.read_text().partition(title)
    return found + below.partition("\n## ")[0].rstrip() + "\n"


def write(title: str, section: str) -> None:
    """Put the section in the place of the one that the page has."""
    PAGE.write_text(PAGE.read_text().replace(shown(title), section))
    print(f"wrote {PAGE.relative_to(REPOSITORY)}")
