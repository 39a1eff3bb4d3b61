"""The explanations of status codes, for `kvshim help CODE` and for the manual's reference."""

import re
import tomllib
from functools import cache
from pathlib import Path
from typing import Final

from kvshim.base.manual import REFERENCE, command_for

_LINK: Final = re.compile(r"\[([^\]]+)\]\(([^)]+)\)")
_LABELS: Final = {"means": "What it means", "kvshim": "What kvshim does", "you": "What you do"}


def sections() -> dict[str, dict[str, dict[str, str]]]:
    """The entries in Markdown, by section and code."""
    return tomllib.loads(Path(__file__).with_name("status_codes.toml").read_text(encoding="utf-8"))


@cache
def explanations() -> dict[str, dict[str, list[str]]]:
    """For each code, its paragraphs in plain text, by heading."""
    return {code: _plain(entry) for each in sections().values() for code, entry in each.items()}


def _plain(entry: dict[str, str]) -> dict[str, list[str]]:
    parts = {
        label: [_LINK.sub(r"\1", entry[key]).replace("**", "")] for key, label in _LABELS.items()
    }
    targets = dict.fromkeys(link[2] for link in _LINK.finditer(" ".join(entry.values())))
    parts["See also"] = [
        "kvshim status, which prints the steps for your cluster",
        *map(_command_for, targets),
    ]
    return parts


def _command_for(link: str) -> str:
    if link.startswith("#"):
        return f"kvshim help {link[1:]}"
    return REFERENCE.sub(command_for, f"docs/{link}")
