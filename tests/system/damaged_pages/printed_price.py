"""Reads the losses that `kvshim recover` prints."""

import re
import subprocess
from dataclasses import dataclass

from kvshim.base.types import KeyRange

_KEY = re.compile(r"  (lost|uncertain) key (.+) \(.*\)")
_RANGE = re.compile(
    r"  uncertain keys (from|after) (.+) (?:to the last key|and before (.+)) \(.*\)"
)


@dataclass(frozen=True)
class PrintedPrice:
    lost: set[bytes]
    uncertain: list[KeyRange]
    others: set[str]
    """Such as "lease" and "user"."""
    root_password: str

    def names(self, key: bytes) -> bool:
        return key in self.lost or any(keys.contains(key) for keys in self.uncertain)


def price_in(output: str) -> PrintedPrice:
    lost, uncertain = set(), []
    for line in output.splitlines():
        if (found := _KEY.fullmatch(line)) and found[1] == "lost":
            lost.add(_unquoted(found[2]))
        elif found:
            uncertain.append(KeyRange.of(_unquoted(found[2]), b""))
        elif line.startswith("  uncertain keys anywhere "):
            uncertain.append(KeyRange(b"", None))
        elif found := _RANGE.fullmatch(line):
            start = _unquoted(found[2]) + b"\0" * (found[1] == "after")
            uncertain.append(KeyRange(start, _unquoted(found[3]) if found[3] else None))
    password = re.search(r"(?m)password .*: (\w+)$", output)
    others = set(re.findall(r"(?m)^  (\w+): ", output))
    return PrintedPrice(lost, uncertain, others, password[1] if password else "")


def _unquoted(word: str) -> bytes:
    """The key that the operator gets by pasting it."""
    return subprocess.check_output(["bash", "-c", f"printf %s {word}"])
