"""Checks an open watch again whenever users or roles have changed. Event loop."""

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import CallerIdentity
from kvshim.base.errors import RequestError, WatchNotPermitted
from kvshim.base.types import KeyRange


class WatchPermit:
    """A caller's right to watch a range. Raises like `AuthState.check_read` if there is none."""

    __slots__ = ("_granted_by", "_keys", "_registry", "_user")

    def __init__(self, registry: AuthRegistry, caller: CallerIdentity, keys: KeyRange) -> None:
        self._registry = registry
        self._user = caller.user
        self._keys = keys
        self._granted_by = registry.state
        self._granted_by.check_read(caller, keys)

    def require(self) -> None:
        """Call it before events are sent. Raises `WatchNotPermitted`."""
        if not self.is_valid():
            raise WatchNotPermitted

    def is_valid(self) -> bool:
        """Whether the user may still read the range. The token may have expired."""
        state = self._registry.state
        if state is not self._granted_by:
            try:
                state.check_read(CallerIdentity(self._user, state.revision), self._keys)
            except RequestError:
                return False
            self._granted_by = state
        return True
