"""The current users, permissions and tokens of this member, for every thread."""

from kvshim.auth.simple_tokens import SimpleTokens
from kvshim.auth.state import AuthState


class AuthRegistry:
    """A batch sets a new `state` before it reports the entry as applied, so that a thread
    which has waited for an entry sees its changes. Reading `state` takes no lock.
    """

    __slots__ = ("is_frozen", "state", "tokens")

    def __init__(self, state: AuthState) -> None:
        self.state = state
        self.tokens = SimpleTokens()
        self.is_frozen = False
        """A front end is replaying old entries: `state` stays, and their logins give no tokens."""

    def replace(self, state: AuthState) -> None:
        """Continue with the state of a snapshot."""
        if not self.is_frozen:
            self.state = state
