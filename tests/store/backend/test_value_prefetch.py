"""A cold list asks for the pages of a large value together."""

import itertools
import os
import random
import sys

import pytest

from kvshim.store.backend import value_prefetch
from tests.store.mvcc.conftest import Driver, driver

__all__ = ["driver"]

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

VALUES, VALUE_BYTES = 600, 11_000
SCATTERED = [number * 233 % VALUES for number in range(VALUES)]


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The content of each request, on a disk that is always cold."""
    fetched: list[bytes] = []
    monkeypatch.setattr(value_prefetch, "bytes_from_disk", itertools.count(step=1 << 30).__next__)
    monkeypatch.setattr(
        os, "posix_fadvise", lambda file, at, size, _: fetched.append(os.pread(file, size, at))
    )
    return fetched


def fill(driver: Driver, numbers: list[int]) -> None:
    driver.txn(*[("put", b"%03d" % n, b"<%03d>" % n * (VALUE_BYTES // 5), 0) for n in numbers])
    driver.reopen()
    driver.range(key=b"599", range_end=b"6")


def list_first_hundred(driver: Driver) -> None:
    assert driver.range(key=b"0", range_end=b"1").count == 100


def test_cold_list_fetches_a_value_in_one_request(driver: Driver, requests: list[bytes]) -> None:
    fill(driver, SCATTERED)
    list_first_hundred(driver)
    whole = [n for n in range(100) if any(data.count(b"<%03d>" % n) > 2190 for data in requests)]
    assert 95 <= len(whole) <= len(requests) <= 100
    assert sum(map(len, requests)) < 2 * 100 * VALUE_BYTES


def test_list_in_file_order_is_left_to_the_system(driver: Driver, requests: list[bytes]) -> None:
    fill(driver, sorted(SCATTERED))
    list_first_hundred(driver)
    assert len(requests) <= 1


def test_warm_list_fetches_nothing(
    driver: Driver, requests: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(value_prefetch, "bytes_from_disk", lambda: 0)
    fill(driver, SCATTERED)
    list_first_hundred(driver)
    assert not requests


@pytest.mark.usefixtures("requests")
def test_wrong_pages_do_not_fail_a_list(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    fill(driver, SCATTERED)
    rng, pread = random.Random(seed), os.pread

    def wrong_at_times(file: int, size: int, at: int) -> bytes:
        wrong = [b"", bytes(size), b"\5\0\0\0" + rng.randbytes(size - 4), b"\5".ljust(size, b"\0")]
        return rng.choice(wrong) if rng.random() < 0.1 else pread(file, size, at)

    monkeypatch.setattr(os, "pread", wrong_at_times)
    for _ in range(20):
        list_first_hundred(driver)
