"""What a node can tell about its wall clock without asking anybody. Pure."""

from typing import Final

_SET_FROM: Final = 1_767_225_600
"""2026-01-01, before the first release."""


def is_set(seconds: float) -> bool:
    """Can this Unix time be right? A machine without a battery boots in 1970, or in 2000."""
    return seconds >= _SET_FROM
