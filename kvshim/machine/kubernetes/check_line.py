"""The result of one check of a migration."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum


class CheckMark(StrEnum):
    OK = "OK"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    """This machine cannot tell."""


@dataclass(frozen=True, slots=True)
class CheckLine:
    """The result of one check. `commands` fix what it found."""

    mark: CheckMark
    text: str
    commands: Sequence[str] = ()


def ok(text: str) -> CheckLine:
    return CheckLine(CheckMark.OK, text)


def failed(text: str, *commands: str) -> CheckLine:
    return CheckLine(CheckMark.FAILED, text, commands)


def skipped(text: str) -> CheckLine:
    return CheckLine(CheckMark.SKIPPED, text)
