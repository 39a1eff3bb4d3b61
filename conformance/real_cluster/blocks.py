"""The manual's command blocks, by name.

A comment on the line above a fence names the block, and lists the words that a story may replace:

    <!-- block: kubeadm-import-image 0.9.0 -->
"""

import re
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
MARK = "<!-- block:"
MARKED = re.compile(
    r"^ *<!-- block: (?P<words>.+?) -->\n(?P<indent> *)```\w*\n(?P<text>(?s:.*?))^(?P=indent)```$",
    re.MULTILINE,
)


@dataclass(frozen=True, slots=True)
class Block:
    name: str
    placeholders: tuple[str, ...]
    text: str

    def filled(self, values: Mapping[str, str]) -> str:
        """The text, with all placeholders replaced at once, the longest first."""
        undeclared = set(values) - set(self.placeholders)
        assert not undeclared, f"the block {self.name} does not declare {sorted(undeclared)}"
        if not values:
            return self.text
        pattern = "|".join(map(re.escape, sorted(values, key=len, reverse=True)))
        return re.sub(pattern, lambda found: values[found[0]], self.text)


def blocks_in(page: str) -> Iterator[Block]:
    for found in MARKED.finditer(page):
        name, *placeholders = found["words"].split()
        yield Block(name, tuple(placeholders), textwrap.dedent(found["text"]))


def all_blocks() -> list[Block]:
    return [each for page in sorted(DOCS.glob("*.md")) for each in blocks_in(page.read_text())]


def block(name: str, values: Mapping[str, str] | None = None) -> str:
    """The text of a block, as the manual has it now."""
    found = [each for each in all_blocks() if each.name == name]
    assert len(found) == 1, f"the manual has {len(found)} blocks named {name}"
    return found[0].filled(values or {})
