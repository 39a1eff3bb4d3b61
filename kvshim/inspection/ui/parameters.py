"""The parameters of a question, as the page sends them. Pure."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from kvshim.base.errors import KvshimError
from kvshim.inspection.periods import When

_NUMBER_MAX: Final = 2**53
"""JavaScript's numbers are exact up to here."""
_KEY_BYTES_MAX: Final = 2048


class BadParameter(KvshimError):
    """The page's URL was edited, or is from another version."""


def key_parameter(key: bytes) -> str | None:
    """Any key as ASCII, for `Parameters.key`; None if it is too long for a URL."""
    return quote(key, safe="/:@") if len(key) <= _KEY_BYTES_MAX else None


@dataclass(frozen=True, slots=True)
class Parameters:
    """Every method raises `BadParameter`."""

    given: Mapping[str, str]

    def text(self, name: str) -> str:
        return self.given.get(name, "")

    def flag(self, name: str) -> bool:
        return self.text(name) == "1"

    def key(self) -> bytes:
        return unquote_to_bytes(self.text("key"))

    def number(self, name: str, most: int = _NUMBER_MAX) -> int | None:
        if not (text := self.text(name)):
            return None
        if not re.fullmatch("[0-9]{1,16}", text) or not 1 <= int(text) <= most:
            raise BadParameter(f"invalid {name} in the URL: it must be a number from 1 to {most}")
        return int(text)

    def choice[Choice: StrEnum](self, name: str, default: Choice) -> Choice:
        try:
            return type(default)(self.text(name) or default)
        except ValueError:
            choices = ", ".join(type(default))
            raise BadParameter(f"invalid {name} in the URL: it must be one of {choices}") from None

    def when(self) -> When:
        year_9000_ms = 221_845_392_000_000
        return When(self.number("at", year_9000_ms), self.number("revision"))
