"""The steps of `kvshim recover`, for tests that interrupt it."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

MODULE = "kvshim.recovery.offline.recovery"
STEPS = (
    "back_up",
    "RecoveryPlan.save",
    "drop_damage",
    "build_store",
    "commit",
    "renew_certificate",
    "end",
)


@contextmanager
def only_first_steps(count: int) -> Iterator[None]:
    """Let the later steps do nothing."""
    with ExitStack() as patches:
        for step in STEPS[count:]:
            patches.enter_context(patch(f"{MODULE}.{step}"))
        yield
