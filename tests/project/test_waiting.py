"""`tests.support.waiting`, on which all other tests rely."""

import pytest

from tests.support.waiting import WaitTimeout, async_wait_until, wait_until


def test_wait_returns_the_first_true_result():
    results = iter([None, False, 0, [], "found"])
    assert wait_until(lambda: next(results), why=pytest.fail) == "found"


def test_wait_that_times_out_names_the_condition_the_last_result_and_the_detail():
    with pytest.raises(WaitTimeout, match=r"lambda: 6 - 6.*last result: 0\): the log's end$"):
        wait_until(lambda: 6 - 6, 0.01, lambda: "the log's end")


def test_wait_raises_the_exception_that_why_returns():
    with pytest.raises(LookupError):
        wait_until(lambda: False, 0.01, LookupError)


def test_wait_ignores_only_the_named_exceptions():
    with pytest.raises(WaitTimeout, match="ZeroDivisionError"):
        wait_until(lambda: 1 / 0, 0.01, ignoring=ZeroDivisionError)
    with pytest.raises(ZeroDivisionError):
        wait_until(lambda: 1 / 0, 0.01, ignoring=OSError)


async def test_async_wait_awaits_a_coroutine():
    results = iter([0, 7])

    async def look():
        return next(results)

    assert await async_wait_until(look) == 7
    with pytest.raises(WaitTimeout):
        await async_wait_until(lambda: None, 0.01)
