"""Simple tokens: login ids that every member keeps until they have been unused for a while.

A login goes through the log, so that all members create the same token. Each member expires it by
its own clock, as in etcd (`server/auth/simple_token.go`). Unlike in etcd, a member that applies a
login late does not begin the token's lifetime again. The apply thread writes them; the event loop
reads them.
"""

import secrets
import string
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from math import inf
from typing import Final

PREFIX_LETTERS: Final = 16
TTL_SECONDS_DEFAULT: Final = 300.0

TOKENS_MAX: Final = 100_000
"""Tokens remembered. Beyond that the least recently used one is evicted. etcd has no bound."""

CONFIRM_SECONDS: Final = 20.0
"""How often a member confirms that it has applied all logins."""

CONFIRMED_SECONDS: Final = 3 * CONFIRM_SECONDS
"""How long that counts, and so the most by which a late login can extend a token's lifetime."""


def new_prefix() -> str:
    """The secret part of a token, 91 bits."""
    return "".join(secrets.choice(string.ascii_letters) for _ in range(PREFIX_LETTERS))


def index_of(token: str) -> int | None:
    """The log entry that created a simple token, by its own text; None for any other token."""
    _, dot, index = token.partition(".")
    if not dot or not (index.isascii() and index.isdigit()) or len(index) > 20:
        return None
    number = int(index)
    return number if number < 1 << 64 else None


class SimpleTokens:
    """Token -> user, ordered by last use."""

    def __init__(
        self,
        ttl_seconds: float = TTL_SECONDS_DEFAULT,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self.ttl_seconds = ttl_seconds
        self.confirmed_at = -inf
        """This member has applied all that was committed before this time of `now`."""
        self._now = now
        self._lock = threading.Lock()
        self._tokens: OrderedDict[str, tuple[str, float]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._tokens)

    def assign(self, token: str, user: str, age_seconds: float = 0.0) -> None:
        """Store a login's token.

        The login's age comes from comparing two members' clocks, of which one may be wrong. So it
        counts only while this member may be behind the others.
        """
        now = self._now()
        may_be_late = now > self.confirmed_at + CONFIRMED_SECONDS
        began = now - max(age_seconds, 0.0) if may_be_late else now
        with self._lock:
            self._forget_old(now)
            self._tokens[token] = (user, began + self.ttl_seconds)
            if len(self._tokens) > TOKENS_MAX:
                self._tokens.popitem(last=False)

    def use(self, token: str) -> str | None:
        """The token's user, or None if it is unknown or expired. Extends its lifetime."""
        now = self._now()
        with self._lock:
            self._forget_old(now)
            found = self._tokens.get(token)
            if found is None or found[1] <= now:  # a late login expires out of order
                return None
            self._tokens[token] = (found[0], now + self.ttl_seconds)
            self._tokens.move_to_end(token)
            return found[0]

    def forget_user(self, user: str) -> None:
        """Remove all tokens of a user."""
        with self._lock:
            for token in [token for token, (name, _) in self._tokens.items() if name == user]:
                del self._tokens[token]

    def clear(self) -> None:
        """Remove all tokens."""
        with self._lock:
            self._tokens.clear()

    def _forget_old(self, now: float) -> None:
        while self._tokens:
            token, (_, expires) = next(iter(self._tokens.items()))
            if expires > now:
                return
            del self._tokens[token]
