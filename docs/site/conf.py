"""Sphinx's settings for `make docs`. The pages stay plain Markdown, which reads in the repository.

The navigation is that of docs/README.md: its headings, and the pages that each section links to.
"""

import re
from pathlib import Path

from sphinx.application import Sphinx

from kvshim import __version__

project = "kvshim"
release = __version__
root_doc = "docs/README"
include_patterns = ["*.md", "docs/**.md", "bench/*.md", "conformance/**.md", "tests/**.md"]
exclude_patterns = [".*", "build", "**/node_modules"]
extensions = ["myst_parser"]
myst_heading_anchors = 4
smartquotes = False  # they would turn the two hyphens of a flag into a dash
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure", "toc.not_included"]
html_theme = "furo"
html_title = f"kvshim {release}"
html_static_path = ["static"]
html_js_files = ["ranking.js"]
html_copy_source = False
html_show_copyright = False


def _navigation(index: str) -> str:
    listed: set[str] = set()
    trees = []
    for section in index.split("\n## ")[1:]:
        linked = dict.fromkeys(re.findall(r"\]\(([\w./-]+)\.md", section))
        pages = [page for page in linked if page not in listed]
        listed.update(pages)
        trees.append(_tree(":hidden:", f":caption: {section.splitlines()[0]}", "", *pages))
    return "".join(trees)


def _tree(*lines: str) -> str:
    return "\n".join(["", "```{toctree}", *lines, "```", ""])


def _add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    if name == root_doc:
        source[0] += _navigation(source[0])
    elif name == "docs/design/README":
        source[0] += _tree(":glob:", ":hidden:", "", "*")


def _name_folders(app: Sphinx, name: str, source: list[str]) -> None:
    """The site has no page for a folder of the repository, so such a link becomes its text."""

    def unless_folder(link: re.Match[str]) -> str:
        return link[1] if (Path(app.srcdir, name).parent / link[2]).is_dir() else link[0]

    source[0] = re.sub(r"\[([^\]]+)\]\(([\w./-]+)\)", unless_folder, source[0])


def _write_start_page(app: Sphinx, _error: BaseException | None) -> None:
    redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={root_doc}.html">\n'
    Path(app.outdir, "index.html").write_text(redirect)


def setup(app: Sphinx) -> None:
    """Sphinx calls this."""
    app.connect("source-read", _add_navigation)
    app.connect("source-read", _name_folders)
    app.connect("build-finished", _write_start_page)
