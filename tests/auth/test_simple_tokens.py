"""Simple tokens: their users, their life time and their number."""

import pytest

from kvshim.auth import simple_tokens as tokens_module
from kvshim.auth.simple_tokens import CONFIRMED_SECONDS, SimpleTokens, index_of, new_prefix

TTL = 10.0


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def tokens(clock: Clock) -> SimpleTokens:
    return SimpleTokens(TTL, clock)


def test_simple_token_use_extends_its_life(tokens: SimpleTokens, clock: Clock):
    tokens.assign("a.1", "ann")
    tokens.assign("b.2", "bob")
    clock.now += TTL - 1
    assert tokens.use("a.1") == "ann"
    clock.now += 2
    assert tokens.use("a.1") == "ann"
    assert tokens.use("b.2") is None
    clock.now += TTL
    assert tokens.use("a.1") is None


def test_late_login_gets_only_the_rest_of_its_life(tokens: SimpleTokens, clock: Clock):
    tokens.assign("future.1", "ann", -3600)
    tokens.assign("expired.2", "ann", TTL)
    tokens.assign("used.3", "ann", TTL - 2)
    tokens.assign("unused.4", "ann", TTL - 2)
    assert (tokens.use("expired.2"), tokens.use("used.3")) == (None, "ann")
    clock.now += 2
    assert (tokens.use("unused.4"), tokens.use("used.3")) == (None, "ann")
    clock.now += TTL - 2
    assert tokens.use("future.1") is None


def test_wrong_clock_ends_no_token_at_a_member_that_is_current(tokens: SimpleTokens, clock: Clock):
    tokens.confirmed_at = clock.now
    tokens.assign("a.1", "ann", 3600)
    assert tokens.use("a.1") == "ann"
    clock.now += CONFIRMED_SECONDS + 1
    tokens.assign("b.2", "ann", 3600)
    assert tokens.use("b.2") is None


def test_expired_simple_tokens_are_removed(tokens: SimpleTokens, clock: Clock):
    for number in range(100):
        tokens.assign(f"a.{number}", "ann")
    clock.now += TTL
    tokens.assign("b.1", "bob")
    assert len(tokens) == 1


def test_simple_tokens_are_bounded(tokens: SimpleTokens, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(tokens_module, "TOKENS_MAX", 3)
    for number in range(3):
        tokens.assign(f"a.{number}", "ann")
    tokens.use("a.0")
    tokens.assign("a.3", "ann")
    assert [tokens.use(f"a.{number}") is not None for number in range(4)] == [
        True,
        False,
        True,
        True,
    ]


def test_forget_user_removes_all_simple_tokens(tokens: SimpleTokens):
    for token, user in (("a.1", "ann"), ("b.2", "bob"), ("c.3", "ann")):
        tokens.assign(token, user)
    tokens.forget_user("ann")
    assert (tokens.use("a.1"), tokens.use("b.2"), tokens.use("c.3")) == (None, "bob", None)


def test_simple_token_prefix_is_unique():
    assert len({new_prefix() for _ in range(100)}) == 100


@pytest.mark.parametrize(
    ("token", "index"),
    [
        ("abc.7", 7),
        (".7", 7),
        ("abc.18446744073709551615", 2**64 - 1),
        ("abc.18446744073709551616", None),
        ("abc." + "9" * 5000, None),
        ("abc.", None),
        ("abc", None),
        ("a.b.7", None),
        ("abc.-7", None),
        ("abc.٧", None),
        ("abc. 7", None),
    ],
)
def test_simple_token_contains_its_log_index(token: str, index: int | None):
    assert index_of(token) == index
