"""Completes the commands that a plan advises, for `kvshim undo` and the page."""

import os
import re
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from kvshim.base.text import shell


def complete_advice(text: str, source: Sequence[str], file: Path | None) -> str:
    """Make the kvshim commands in a message read the same source, and write a new file."""

    def complete(found: re.Match[str]) -> str:
        first = file or Path("undo.yaml")
        names = (first.with_stem(f"{first.stem}-{number}") for number in count(2))
        unused = next(each for each in names if not os.path.lexists(each))
        output = ["-o", str(unused)] if found[2] == "undo" else []
        return f"`{found[1]} {shell(*output, *source)}`"

    return re.sub(r"`(kvshim (undo|history|show|du)\b(?:[^`']|'[^']*')*)`", complete, text)
