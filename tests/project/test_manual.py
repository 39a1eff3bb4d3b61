"""The manual holds together: every link leads somewhere, and the index has every page."""

import re
from collections.abc import Iterator
from pathlib import Path

from kvshim.cli.commands import COMMANDS
from kvshim.cli.syntax import HELP_OPTION, syntax_of
from scripts import command_reference

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = [
    *ROOT.glob("*.md"),
    *DOCS.rglob("*.md"),
    *(ROOT / name / "README.md" for name in ("bench", "conformance", "tests/system/weeks")),
]
LINK = re.compile(r"\]\(([^)\s]+)\)")
CODE = re.compile(r"^```.*?^```$", re.MULTILINE | re.DOTALL)


def anchors(page: Path) -> set[str]:
    titles = re.findall(r"^#+ (.+)$", CODE.sub("", page.read_text()), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def broken_links(page: Path) -> Iterator[str]:
    for link in LINK.findall(page.read_text()):
        if link.startswith("https://"):
            continue
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            yield link


def test_links_of_the_manual_lead_somewhere() -> None:
    broken = [f"{page.relative_to(ROOT)}: {link}" for page in PAGES for link in broken_links(page)]
    assert not broken, "\n".join(broken)


def test_files_that_the_manual_names_exist() -> None:
    named = re.compile(r"`((?:deploy|docs|kvshim|pglog|protos|raft|tests)/[\w./-]+)`")
    pages = [page for page in PAGES if page.name != "CHANGELOG.md"]
    names = {name for page in pages for name in named.findall(page.read_text())}
    names -= {"kvshim/etcd", "deploy/grafana"}  # an image, and a Deployment
    assert [name for name in names if not (ROOT / name).exists()] == []


def test_diagrams_need_no_renderer() -> None:
    """The site and the Debian package would show Mermaid's source. Draw in a `text` block."""
    assert [page.name for page in PAGES if "```mermaid" in page.read_text()] == []


def test_command_reference_is_that_of_the_parsers() -> None:
    is_current = command_reference.PAGE.read_text() == command_reference.page()
    assert is_current, "run python -m scripts.command_reference"


def test_command_reference_names_each_option_under_its_command() -> None:
    sections = dict(re.findall(r"(?ms)^## (.+?)\n(.*?)(?=^## |\Z)", command_reference.page()))
    missing = [
        f"{name} {option.spellings[-1]}"
        for name, command in COMMANDS.items()
        for option in syntax_of(command).options
        if option != HELP_OPTION
        and not re.search(rf"(?m)^- .*{option.spellings[-1]}[ `]", sections[name])
    ]
    assert missing == []


def test_shared_options_can_be_told_apart_by_name() -> None:
    names = [option.spellings[-1] for option in command_reference.shared_options()]
    assert len(names) == len(set(names))


def test_emergency_pages_begin_with_a_command() -> None:
    for name in ("full-store", "inspecting", "recovery", "restoring", "status"):
        assert re.match(r"# .*\n\n```\w+\n.*kvshim ", (DOCS / f"{name}.md").read_text()), name


def test_the_index_of_the_manual_has_every_page() -> None:
    linked = {link.partition("#")[0] for link in LINK.findall((DOCS / "README.md").read_text())}
    pages = [*DOCS.glob("*.md"), *DOCS.glob("dev/*.md")]
    assert {str(page.relative_to(DOCS)) for page in pages} - {"README.md"} <= linked


def test_the_index_of_the_design_has_every_page() -> None:
    linked = set(LINK.findall((DOCS / "design/README.md").read_text()))
    assert {page.name for page in DOCS.glob("design/*.md")} - linked == {"README.md"}


def test_tests_that_the_parts_run_exist() -> None:
    commands = "".join((ROOT / ".ci" / name).read_text() for name in ("tests", "parts.toml"))
    recipes = re.findall(r"pytest ([^\s,]+)(?: -k (\w+))?", commands)
    assert recipes
    for path, keyword in recipes:
        if path.startswith(("tests", "conformance")):
            assert (ROOT / path).exists()
        if keyword:
            assert re.search(rf"^def test_\w*{keyword}", (ROOT / path).read_text(), re.MULTILINE)
