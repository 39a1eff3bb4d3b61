"""The manual's marked blocks and the conformance tests that run them match."""

import re

import pytest

from conformance.real_cluster.blocks import DOCS, MARK, all_blocks, blocks_in

SUITES = [
    DOCS.parent / "conformance" / name
    for name in ("chart", "distributions", "real_cluster", "runaways")
]
USE = re.compile(r"""\b(?:block|follow)\(\s*["']([\w-]+)["']""")
PAGE = """
1. A step.

   <!-- block: example node-1 node-10 -->
   ```sh
   if true; then
     echo node-1 node-10 node-3
   fi
   ```
"""


def test_stories_use_every_marked_block_and_no_other():
    paths = [path for suite in SUITES for path in suite.glob("*.py")]
    used = {name for path in paths for name in USE.findall(path.read_text())}
    assert sorted(block.name for block in all_blocks()) == sorted(used)


def test_every_mark_stands_directly_above_a_block():
    pages = {path.name: path.read_text() for path in DOCS.glob("*.md")}
    stray = [name for name, page in pages.items() if page.count(MARK) != len([*blocks_in(page)])]
    assert stray == []


def test_every_declared_placeholder_occurs_in_its_block():
    unused = [(x.name, word) for x in all_blocks() for word in x.placeholders if word not in x.text]
    assert unused == []


def test_only_declared_placeholders_are_replaced_and_each_once():
    [block] = blocks_in(PAGE)
    filled = block.filled({"node-1": "node-10", "node-10": "other"})
    assert filled == "if true; then\n  echo node-10 other node-3\nfi\n"
    with pytest.raises(AssertionError, match="node-3"):
        block.filled({"node-3": "node-2"})
