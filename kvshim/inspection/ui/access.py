"""Who may read the page's data: browsers that have redeemed a one-time link. Any thread.

Every local user can connect to a loopback port, and a browser sends a cookie to all ports of a
host. So there are no cookies. The link has its token after `#`, which is never sent in a URL; the
page exchanges it for a session token, keeps that in its origin's storage, and sends it in a header.
"""

import hmac
import re
import secrets
import threading
from collections import deque
from collections.abc import Callable
from typing import Final

SESSIONS_MAX: Final = 16
"""A further session ends the oldest one."""

# The port is not compared, since `ssh -L` may forward from another one.
_LOOPBACK_HOST: Final = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:[0-9]{1,5})?")


def is_own_request(host: str, origin: str | None) -> bool:
    """False for a request from another site, also if its DNS name now resolves to loopback."""
    return bool(_LOOPBACK_HOST.fullmatch(host)) and origin in (None, f"http://{host}")


class Access:
    """One link is valid at a time. `on_redeemed` receives the token of the next."""

    def __init__(self, on_redeemed: Callable[[str], None]) -> None:
        self.link_token = _new_token()
        self._on_redeemed = on_redeemed
        self._sessions: deque[str] = deque(maxlen=SESSIONS_MAX)
        self._lock = threading.Lock()

    def redeem(self, link_token: str) -> str | None:
        """A new session's token, or None if the link is not the valid one."""
        with self._lock:
            if not _same(link_token, self.link_token):
                return None
            session = _new_token()
            self._sessions.append(session)
            self.link_token = next_token = _new_token()
        self._on_redeemed(next_token)
        return session

    def admits(self, session: str) -> bool:
        with self._lock:
            return any(_same(session, each) for each in self._sessions)


def _new_token() -> str:
    return secrets.token_hex(16)


def _same(given: str, token: str) -> bool:
    return hmac.compare_digest(given.encode(errors="replace"), token.encode())
