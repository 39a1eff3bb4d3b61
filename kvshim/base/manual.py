"""The manual's pages, which are installed with the program. Any thread.

Messages name a page as in the repository, such as docs/helm.md#grow. Where they reach a person,
`reading_notes` adds the command that shows it.
"""

import os
import re
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from raft.paths import is_dir

REFERENCE: Final = re.compile(r"(?<![\w/.-])docs/(?:dev/)?([\w-]+)\.md(?:#([\w-]+))?", re.ASCII)


@cache
def pages() -> dict[str, Path]:
    """The pages by name, without dev/. A wheel has them in the package, and a clone beside it."""
    package = Path(__file__).parents[1]
    folder = package / "docs" if is_dir(package / "docs") else package.parent / "docs"
    paths = [*sorted(folder.glob("*.md")), *sorted(folder.glob("dev/*.md"))]
    return {path.stem.lower(): path for path in paths}


def command_for(reference: re.Match[str]) -> str:
    """The command that shows what a match of `REFERENCE` names."""
    return " ".join(["kvshim help manual", *filter(None, reference.groups())])


def reading_notes(text: str) -> list[str]:
    """A line for each page that `text` names. The text itself may be a user's, so it stays."""
    commands = {}
    with suppress(OSError):  # the message matters more, as in a shortage of descriptors
        named = (each for each in REFERENCE.finditer(text) if each[1].lower() in pages())
        commands = {each[0]: command_for(each) for each in named}
    # A container ends with its main process, and its host may not have the program.
    where = " in a new container of this image" if os.getpid() == 1 else ""
    return [f"To read {name}, run{where}: {command}" for name, command in commands.items()]
