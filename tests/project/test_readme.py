"""What a new user types from the manual fits together, however kvshim was installed."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from bench import publish
from kvshim.config import LoadedConfig, load

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()


def commands(page: str) -> list[list[str]]:
    """The words of each line that calls kvshim or pip."""
    return [
        shlex.split(line, comments=True)
        for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
        for line in block.splitlines()
        if line.startswith(("kvshim ", "pip "))
    ]


def test_readme_commands_use_the_same_data_directory() -> None:
    typed = commands(README)
    (start,) = [words[1:] for words in typed if words[0] == "kvshim" and words[1][0] == "-"]
    made = re.search(r"^run:.*\n\t\S+/kvshim (.*)$", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert made is not None
    (add_node,) = [words for words in typed if words[:2] == ["kvshim", "add-node"]]
    used = Path(add_node[add_node.index("--data-dir") + 1])
    for flags in (start, shlex.split(made[1])):
        loaded = load(flags, {})
        assert isinstance(loaded, LoadedConfig)
        assert loaded.config.data_dir == used
    first_steps = (ROOT / "docs/first-steps.md").read_text()
    assert f"sqlite3 -readonly {used}/kv-*.db" in first_steps
    assert set(re.findall(r"--data-dir (\S+)", first_steps)) == {str(used)}


def test_readme_starts_its_node_with_backups_and_a_readable_log() -> None:
    (start,) = [words for words in commands(README) if words[0] == "kvshim" and words[1][0] == "-"]
    given = dict(zip(start[1::2], start[2::2], strict=True))
    assert f"mkdir -p {given['--backup-to']}\n" in README  # kvshim does not create the folder
    assert given["--log-format"] == "console"


def test_readme_headline_figures_are_those_of_the_performance_page() -> None:
    stale = [path.name for path, text in publish.generated([]).items() if path.read_text() != text]
    assert stale == [], "run python -m bench.publish"


def test_manual_never_looks_up_kvshim_on_an_index() -> None:
    """The name is not ours there. Adding an extra to an installed kvshim does not look it up."""
    pages = "".join(page.read_text() for page in (ROOT / "README.md", *ROOT.glob("docs/*.md")))
    by_name = re.findall(r"pip install ((?:[^`\n]* )?kvshim)(?=[`\n= ])", pages)
    assert by_name
    assert [arguments for arguments in by_name if "--no-index" not in arguments] == []
