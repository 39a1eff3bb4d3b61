"""The known faults of the previous release, which the changelog lists. Empty it at a release."""

from tests.system.weeks.model import Model
from tests.system.weeks.verdicts import Broken, Violation

KNOWN_FAULTS: dict[str, tuple[Broken, ...]] = {}
"""For a step, the promises that the release is known to break."""


def is_known_fault(failure: Violation, steps: list[str], model: Model, old: set[str]) -> bool:
    """One of the `old` members must have given the wrong answer.

    A failure without such an answer is one of the voters that the step still acts on.
    """
    known = {step for step in steps if failure.kind in KNOWN_FAULTS.get(step, ())}
    lasts = any(condition.step in known for condition in model.conditions)
    parts = failure.members or (model.voters - model.healthy if lasts else set())
    return bool(known and parts & old)
