"""`kvshim help manual`: the list of pages, a page, or one of its sections, as Markdown."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.manual import pages
from kvshim.base.text import table
from kvshim.config.errors import UsageError
from kvshim.config.flag_tables import nearest_of

_CODE_OR_HEADING: Final = re.compile(r"(?ms)^```.*?^```$|^(#+) ([^\n]+)")


def manual_lines(words: Sequence[str]) -> list[str]:
    """`words` are a page and a section, also as one link: docs/helm.md#grow."""
    known = pages()
    if not known:
        raise KvshimError("this installation of kvshim lacks the manual: install kvshim again")
    if not words:
        titles = {name: path.read_text("utf-8").partition("\n")[0] for name, path in known.items()}
        rows = [[name, title.removeprefix("# ")] for name, title in titles.items()]
        return ["Usage: kvshim help manual PAGE [SECTION]", "", *table(rows)]
    link, _, anchor = words[0].lower().partition("#")
    name = link.removeprefix("../").removeprefix("docs/").removeprefix("dev/").removesuffix(".md")
    anchor = _anchor(" ".join([anchor, *words[1:]]).strip())
    if name not in known:
        raise _unknown("page", name, known, "kvshim help manual")
    text = known[name].read_text("utf-8").expandtabs()
    sections = _sections(text)
    if anchor:
        if anchor not in sections:
            raise _unknown("section", anchor, sections, f"kvshim help manual {name}")
        text = sections[anchor]
    return text.rstrip().splitlines()


def _sections(text: str) -> dict[str, str]:
    """By anchor, the text from a heading to the next one of its level or above."""
    headings = [each for each in _CODE_OR_HEADING.finditer(text) if each[1]]
    sections: dict[str, str] = {}
    for number, heading in enumerate(headings, 1):
        ends = (each.start() for each in headings[number:] if len(each[1]) <= len(heading[1]))
        sections.setdefault(_anchor(heading[2]), text[heading.start() : next(ends, None)])
    return sections


def _anchor(title: str) -> str:
    return re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")


def _unknown(what: str, name: str, known: Iterable[str], command: str) -> UsageError:
    guess = nearest_of(name, known)
    hint = f"did you mean {command} {guess}?" if guess else f"{command} shows them all"
    return UsageError(f'the manual has no {what} "{name}": {hint}')
