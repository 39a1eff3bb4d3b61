"""The bugs of planted.toml, each with a week that must find it. They test the judge."""

import re
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.planted import SourceEdit
from tests.system.weeks.model import Effect
from tests.system.weeks.plan import Week
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Broken, Result, Verdict


@dataclass(frozen=True, slots=True)
class PlantedBug:
    promise: str
    """Words of docs/limits.md#fault-tolerance that the bug makes untrue."""
    week: Week
    found_as: dict[Broken, str]
    """The kind of violation, and a pattern for its text. Several if timing decides."""
    edits: tuple[SourceEdit, ...]
    limit: str = ""
    """One that the week exceeds, and that must not excuse the bug."""

    def explains(self, result: Result) -> bool:
        """Did the week fail because of this bug, and not before its faults began?"""
        faults = {t.step for t in self.week.turns if STEPS[t.step].effect is not Effect.NONE}
        return (
            result.verdict == Verdict.FAILED
            and result.kind in self.found_as
            and re.search(self.found_as[result.kind], result.text, re.DOTALL) is not None
            and faults.issubset(result.taken)
            and (not self.limit or self.limit in result.limits)
        )


def _bug(week: str, found_as: dict[str, str], edits: list[list[str]], **rest: Any) -> PlantedBug:
    return PlantedBug(
        week=Week.parse(week),
        found_as={Broken(kind): text for kind, text in found_as.items()},
        edits=tuple(SourceEdit(*edit) for edit in edits),
        **rest,
    )


_TABLE = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
BUGS = {name: _bug(**row) for name, row in _TABLE.items()}
