"""Finds signs that a key file's passphrase is not the secret that its author meant. Pure.

Such a file keeps its meaning, since backups and members with older versions depend on it.
"""

import re
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

_PUBLIC: Final = re.compile(
    r"\bage1[0-9a-z]{50}|\b(ssh|ecdsa)-\S+ AAAA|BEGIN .*(PUBLIC KEY|CERTIFICATE)", re.IGNORECASE
)
_MISTAKES: Final = (
    (r"AGE-(SECRET-KEY|PLUGIN)-", "an age key of another kind or with text before it"),
    (r"^[\w ]{0,40}(pass|password|passphrase|key|secret) ?[=:] *[^=\s]", "a name and a value"),
    (r"^~?/\S*\.\w+$", "the name of another file"),
    (r"\s#", "a value and a comment"),
)


@dataclass(frozen=True, slots=True)
class Doubt:
    """One way in which a key file may not mean what its author thinks."""

    text: str
    is_about_public_key: bool = False
    """True for the one doubt that exposes the backups."""


def doubt_about(lines: Mapping[int, str]) -> Doubt | None:
    """A clause about the lines that make a passphrase, by their numbers; None if all is well."""
    public = next((number for number, line in lines.items() if _PUBLIC.search(line)), None)
    if public is not None and not any("PRIVATE KEY" in line for line in lines.values()):
        return Doubt(
            f"line {public} has a public key, which is used as a passphrase, so anyone who knows"
            " that key may be able to decrypt the backups",
            is_about_public_key=True,
        )
    if len(lines) > 1:
        return Doubt(
            f"lines {min(lines)} to {max(lines)} are joined into one passphrase, so a restore needs"
            " all of them, and none works by itself"
        )
    for number, line in lines.items():
        for pattern, meant in _MISTAKES:
            if re.search(pattern, line, re.IGNORECASE):
                return Doubt(
                    f"line {number} looks like {meant}, but the whole line is the passphrase"
                )
        if not line.isprintable() or not unicodedata.is_normalized("NFC", line):
            return Doubt(
                f"line {number} has invisible or combining characters, so the passphrase will not"
                " work if it is typed again"
            )
    return None
