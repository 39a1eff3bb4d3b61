"""The known faults of the previous release, which the changelog lists. Empty it at a release."""

from collections.abc import Iterable

from tests.system.weeks.verdicts import Broken

KNOWN_FAULTS: dict[str, tuple[Broken, ...]] = {"all-images": (Broken.FORKED, Broken.CACHE)}
"""For a step, the promises that the release is known to break."""


def is_known_fault(kind: Broken, steps: Iterable[str]) -> bool:
    return any(kind in KNOWN_FAULTS.get(step, ()) for step in steps)
