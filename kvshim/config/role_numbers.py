"""Numbers of voters and standbys in a cluster that was formed by joining."""

from dataclasses import dataclass
from typing import Final

VOTERS_MAX: Final = 9
"""Each write waits for a majority. More voters tolerate few more failures, and slow down writes."""
STANDBYS_MAX: Final = 20


@dataclass(frozen=True, slots=True)
class RoleNumbers:
    """The wanted numbers. A small cluster has fewer members."""

    voters: int = 3
    standbys: int = 2

    def problem(self) -> str:
        """What is wrong with the numbers, as a sentence; empty if nothing is."""
        if not (1 <= self.voters <= VOTERS_MAX and self.voters % 2):
            return f"--voters={self.voters} must be odd, from 1 to {VOTERS_MAX}"
        if not 0 <= self.standbys <= STANDBYS_MAX:
            return f"--standbys={self.standbys} must be from 0 to {STANDBYS_MAX}"
        return ""


ROLE_NUMBERS_DEFAULT: Final = RoleNumbers()
