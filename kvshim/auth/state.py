"""Users, roles and their permissions at one point of the log.

Immutable, so any thread may read it. Rules, their order and their errors are etcd's
(`server/auth/store.go`).
"""

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Final

from kvshim.auth.permission_ranges import MergedRanges
from kvshim.base.errors import AuthOldRevision, PermissionDenied, UserEmpty, UserNotFound
from kvshim.base.types import KeyRange
from kvshim.pb.etcd.auth_pb2 import Permission, Role, User

ROOT: Final = "root"
"""The user that must exist while authentication is on, and the role that may do everything."""

FIRST_REVISION: Final = 1
"""The revision of an empty store. 0 stands for "no user"."""

_NONE: Final[Mapping[str, None]] = MappingProxyType({})

_READS: Final = (Permission.READ, Permission.READWRITE)
_WRITES: Final = (Permission.WRITE, Permission.READWRITE)


@dataclass(frozen=True, slots=True)
class CallerIdentity:
    """The caller's user, and the revision of users and permissions at which it was identified."""

    user: str
    revision: int


NOBODY: Final = CallerIdentity("", 0)


@dataclass(frozen=True, slots=True)
class _Granted:
    """The combined permissions of all of a user's roles."""

    reads: MergedRanges
    writes: MergedRanges


@dataclass(frozen=True, slots=True)
class AuthState:
    """Users and roles by name. Every change of them raises `revision`."""

    enabled: bool = False
    revision: int = FIRST_REVISION
    users: Mapping[str, User] = field(default_factory=dict)
    roles: Mapping[str, Role] = field(default_factory=dict)
    _granted: dict[str, _Granted] = field(default_factory=dict, compare=False)
    """Merged on first use. Two threads that merge at once get the same result."""

    def changed(
        self, users: Mapping[str, User | None] = _NONE, roles: Mapping[str, Role | None] = _NONE
    ) -> AuthState:
        """The next state, with these users and roles set, or removed where None is given."""
        return replace(
            self,
            revision=self.revision + 1,
            users=_updated(self.users, users),
            roles=_updated(self.roles, roles),
            _granted={},
        )

    def check_admin(self, caller: CallerIdentity | None) -> None:
        """Raise unless that user has the role root. Ignores the revision, as etcd does."""
        if not self.enabled:
            return
        if caller is None or not caller.user:
            raise UserEmpty
        user = self.users.get(caller.user)
        if user is None:
            raise UserNotFound
        if ROOT not in user.roles:
            raise PermissionDenied

    def check_read(self, caller: CallerIdentity, keys: KeyRange) -> None:
        """Raise unless that user may read all of these keys."""
        granted = self._look_up(caller)
        if granted is not None and not granted.reads.cover(keys):
            raise PermissionDenied

    def check_write(self, caller: CallerIdentity, keys: KeyRange) -> None:
        """Raise unless that user may write all of these keys."""
        granted = self._look_up(caller)
        if granted is not None and not granted.writes.cover(keys):
            raise PermissionDenied

    def has_role(self, user: str, role: str) -> bool:
        """True when the user exists and has the role."""
        found = self.users.get(user)
        return found is not None and role in found.roles

    def is_admin(self, caller: CallerIdentity) -> bool:
        """True when `check_admin` passes."""
        return not self.enabled or self.has_role(caller.user, ROOT)

    def _look_up(self, caller: CallerIdentity) -> _Granted | None:
        """The permissions that must cover the keys, or None when everything is allowed."""
        if not self.enabled:
            return None
        if caller.revision == 0:
            raise UserEmpty
        if caller.revision < self.revision:
            raise AuthOldRevision
        user = self.users.get(caller.user)
        if user is None:
            raise PermissionDenied
        if ROOT in user.roles:
            return None
        granted = self._granted.get(caller.user)
        if granted is None:
            granted = self._granted[caller.user] = self._merge(user)
        return granted

    def _merge(self, user: User) -> _Granted:
        permissions = [
            permission
            for role in user.roles
            if role in self.roles
            for permission in self.roles[role].keyPermission
        ]
        return _Granted(_ranges(permissions, _READS), _ranges(permissions, _WRITES))


def _ranges(permissions: Iterable[Permission], kinds: Container[int]) -> MergedRanges:
    return MergedRanges(
        KeyRange.of(permission.key, permission.range_end)
        for permission in permissions
        if permission.permType in kinds
    )


def _updated[T](present: Mapping[str, T], changes: Mapping[str, T | None]) -> Mapping[str, T]:
    if not changes:
        return present
    updated = dict(present)
    for name, value in changes.items():
        if value is None:
            updated.pop(name, None)
        else:
            updated[name] = value
    return updated
