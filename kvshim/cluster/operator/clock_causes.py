"""The diagnosis of wrong clocks, and of a CA that one has spoiled. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step, under
from kvshim.base.text import utc
from kvshim.pki.certificates import NEW_CA_ADVICE, Validity
from kvshim.pki.clock import is_set

SKEW_SECONDS_MAX: Final = 60
"""Far more than the time that it takes to ask a member."""


@dataclass(frozen=True, slots=True)
class ClockFacts:
    """What a member's clock shows, in Unix seconds."""

    member_id: int
    member: str
    seconds: float


def clock_causes(clocks: Sequence[ClockFacts]) -> Iterator[Cause]:
    """Names the clocks that are not set, and those that differ from the median of the rest."""
    plausible = sorted((c for c in clocks if is_set(c.seconds)), key=lambda c: c.seconds)
    for clock in clocks:
        shows = f"the clock of {clock.member} shows {utc(clock.seconds)}"
        if not is_set(clock.seconds):
            text = f"{shows}, so it is not set"
            advice = "set it, for example with NTP; kvshim needs no restart"
            yield StatusCode.CLOCK_WRONG.cause(text, advice, clock.member_id)
            continue
        median = plausible[(len(plausible) - 1) // 2]
        if abs(clock.seconds - median.seconds) > SKEW_SECONDS_MAX:
            text = f"{shows}, but that of {median.member} shows {utc(median.seconds)}"
            advice = "synchronize the clocks, for example with NTP; kvshim needs no restart"
            yield StatusCode.CLOCK_SKEW.cause(text, advice, clock.member_id)


def ca_causes(ca: Validity, now: float) -> Iterator[Cause]:
    """A CA outside its dates. Up to version 0.3.0, the clock of the first start decided them."""
    if not ca.holds(now):
        text = (
            f"the cluster's CA is valid from {utc(ca.not_before)} to {utc(ca.not_after)}, but the "
            f"clock shows {utc(now)}: no node can join, and no certificate is renewed"
        )
        advice = NEW_CA_ADVICE
        if now < ca.not_before:
            advice = [Step("wait until the CA is valid"), *under("if that takes too long", advice)]
        yield StatusCode.CA_DATES.cause(text, advice)
