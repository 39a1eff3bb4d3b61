"""What a new user types from the manual fits together, however kvshim was installed."""

import re
import shlex
from pathlib import Path

from bench import publish
from kvshim.config.loading import LoadedConfig, load

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()


def commands(page: str) -> list[list[str]]:
    """The words of each line that calls kvshim."""
    return [
        shlex.split(line.removesuffix("&&"), comments=True)
        for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
        for line in block.splitlines()
        if line.startswith(("kvshim ", "sudo kvshim "))
    ]


def test_first_steps_use_the_data_directory_of_make_run() -> None:
    made = re.search(r"^run:.*\n\t\S+/kvshim (.*)$", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert made is not None
    loaded = load(shlex.split(made[1]), {})
    assert isinstance(loaded, LoadedConfig)
    used = loaded.config.data_dir
    first_steps = (ROOT / "docs/first-steps.md").read_text()
    assert f"sqlite3 -readonly {used}/kv-*.db" in first_steps
    assert set(re.findall(r"--data-dir (\S+)", first_steps)) == {str(used)}


def test_readme_has_only_commands_of_the_production_page_which_a_test_runs() -> None:
    typed = commands(README)
    assert typed
    production = commands((ROOT / "docs/production.md").read_text())
    assert [words for words in typed if words not in production] == []


def test_readme_headline_figures_are_those_of_the_performance_page() -> None:
    stale = [path.name for path, text in publish.generated([]).items() if path.read_text() != text]
    assert stale == [], "run python -m bench.publish"


def test_manual_never_looks_up_kvshim_on_an_index() -> None:
    """The name is not ours there. Adding an extra to an installed kvshim does not look it up."""
    pages = "".join(page.read_text() for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")))
    by_name = re.findall(r"pip install ((?:[^`\n]* )?kvshim)(?=[`\n= ])", pages)
    assert by_name
    assert [arguments for arguments in by_name if "--no-index" not in arguments] == []
