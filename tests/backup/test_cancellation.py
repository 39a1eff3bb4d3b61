"""A command that is cancelled by a signal cleans up and fails."""

import asyncio
import os
import signal

import pytest

from kvshim.base.cancellation import CommandStopped, run_cancellable
from tests.support.messages import pattern, wording


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_cancels_a_command_after_its_cleanup(number: signal.Signals) -> None:
    told: list[str] = []

    async def work() -> None:
        try:
            os.kill(os.getpid(), number)
            await asyncio.sleep(20)
        finally:
            await asyncio.sleep(0)
            told.append("cleaned up")

    before = signal.getsignal(number)
    with pytest.raises(CommandStopped, match=pattern(wording("command.cancelled"))):
        run_cancellable(work())
    assert told == ["cleaned up"]
    assert signal.getsignal(number) is before


def test_run_cancellable_returns_the_result() -> None:
    async def work() -> int:
        return 7

    assert run_cancellable(work()) == 7


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_in_the_last_step_goes_to_the_former_handler(number: signal.Signals) -> None:
    """Or else `kvshim join` would start a node that was told to stop."""
    received: list[int] = []

    async def work() -> int:
        signal.raise_signal(number)
        return 7

    before = signal.signal(number, lambda number, _frame: received.append(number))
    try:
        assert run_cancellable(work()) == 7
    finally:
        signal.signal(number, before)
    assert received == [number]
