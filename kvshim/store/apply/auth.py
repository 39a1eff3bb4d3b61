"""Users, roles and permissions as replicated state: checks of commands, and changes.

`AuthApplier` holds the state as of the current batch. `publish` exposes it, and the outcome of
logins, to the rest of the node. Checks, their order and their errors are etcd's
(`server/auth/store.go`, `server/etcdserver/apply/auth.go`). Commands run on the apply thread.
Every batch publishes the state, possibly on the event loop: that must not block.
"""

import time
from base64 import b64decode
from bisect import bisect_left
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.simple_tokens import SimpleTokens
from kvshim.auth.state import ROOT, AuthState, CallerIdentity
from kvshim.base.errors import (
    AuthFailed,
    AuthNotEnabled,
    InvalidAuthManagement,
    NoPasswordUser,
    PermissionNotGiven,
    PermissionNotGranted,
    RoleEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    RootRoleMissing,
    RootUserMissing,
    UserEmpty,
    UserExists,
    UserNotFound,
)
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.etcd.auth_pb2 import Permission, Role, User, UserAddOptions
from kvshim.pb.kvshim.command_pb2 import LoginRequest, LoginResponse
from kvshim.store.apply.commands import Command
from kvshim.store.apply.outcome import Applied, PermissionsChanged
from kvshim.store.apply.permission_checks import check_command
from kvshim.store.apply.versions import USER_ORDER_VERSION
from kvshim.store.mvcc.store import WriteBatch
from kvshim.store.mvcc.view import ReadView

type TokenChange = Callable[[SimpleTokens], None]


def load_auth(view: ReadView) -> AuthState:
    """The state that a snapshot contains."""
    records = view.auth()
    if records is None:
        return AuthState()
    users = map(User.FromString, records.users)
    roles = map(Role.FromString, records.roles)
    return AuthState(
        records.enabled,
        records.revision,
        {user.name.decode(): user for user in users},
        {role.name.decode(): role for role in roles},
    )


class AuthApplier:
    """Checks commands, and applies those that change users and roles."""

    def __init__(self, registry: AuthRegistry, state: AuthState) -> None:
        self.state = state
        self._registry = registry
        self._token_changes: list[TokenChange] = []
        self._is_recorded = False

    def publish(self) -> None:
        """Publish the changes of the batch, which is about to be committed."""
        if self._registry.is_frozen:
            self._token_changes.clear()
            return
        if self.state is not self._registry.state:
            self._registry.state = self.state
        if self._token_changes:
            for change in self._token_changes:
                change(self._registry.tokens)
            self._token_changes.clear()

    def record_enabled(self, batch: WriteBatch) -> None:
        """Add the record of `auth_switch`, once, if an earlier release turned authentication on."""
        if not self._is_recorded:
            batch.auth_record(1, self.state.revision)
            self._is_recorded = True

    def check(self, view: ReadView, command: Command) -> None:
        """Raise unless the command's user may do this, by the state that the log has reached."""
        if command.decided_in_term == 0:  # otherwise the cluster itself decided it
            caller = CallerIdentity(command.user, command.auth_revision)
            check_command(self.state, view, caller, command)

    def skip(self, batch: WriteBatch, revisions: int) -> None:
        """Skip `revisions` revisions of users and roles, which invalidates all earlier tokens."""
        if batch.auth() is not None:
            self.state = replace(self.state, revision=self.state.revision + revisions)
            batch.auth_put(int(self.state.enabled), self.state.revision)
            self._token_changes.append(SimpleTokens.clear)

    def apply(self, batch: WriteBatch, command: Command, index: int) -> Applied:
        """Apply a command whose kind is in `AUTH_KINDS`."""
        if command.kind == "login":
            return self._login(command.request, index, batch.revision)
        change, response = _CHANGES[command.kind]
        change(self, batch, command.request)
        header = rpc_pb2.ResponseHeader(revision=batch.revision)
        effects = [PermissionsChanged()] if self.state.enabled else []
        return Applied(response(header=header), effects=effects)

    # --- one method for each command: all checks first, then the change ------------------------

    def _login(self, request: LoginRequest, index: int, revision: int) -> Applied:
        """Finish a login. The API has checked the password; changes since then are checked here."""
        if not self.state.enabled:
            raise AuthNotEnabled
        user = self.state.users.get(request.name)
        if user is None or user.options.no_password:
            raise AuthFailed
        response = LoginResponse(
            header=rpc_pb2.ResponseHeader(revision=revision), auth_revision=self.state.revision
        )
        if request.token_prefix:
            response.token = token = f"{request.token_prefix}.{index}"
            self._token_changes.append(partial(_assign, token, request))
        return Applied(response)

    def _enable(self, batch: WriteBatch, _request: rpc_pb2.AuthEnableRequest) -> None:
        """Keep the revision, as in etcd."""
        if self.state.enabled:
            return
        root = self.state.users.get(ROOT)
        if root is None:
            raise RootUserMissing
        if ROOT not in root.roles:
            raise RootRoleMissing
        self.state = replace(self.state, enabled=True)
        batch.auth_put(1, self.state.revision)

    def _disable(self, batch: WriteBatch, _request: rpc_pb2.AuthDisableRequest) -> None:
        if not self.state.enabled:
            return
        self.state = replace(self.state, enabled=False)
        self._change(batch)
        self._token_changes.append(SimpleTokens.clear)

    def _user_add(self, batch: WriteBatch, request: rpc_pb2.AuthUserAddRequest) -> None:
        if not request.name:
            raise UserEmpty
        if request.name in self.state.users:
            raise UserExists
        options = UserAddOptions(no_password=request.options.no_password)
        user = User(name=request.name.encode(), options=options)
        if not options.no_password:
            user.password = _decoded(request.hashedPassword)
        self._change(batch, users={request.name: user})

    def _user_delete(self, batch: WriteBatch, request: rpc_pb2.AuthUserDeleteRequest) -> None:
        if self.state.enabled and request.name == ROOT:
            raise InvalidAuthManagement
        self._user(request.name)
        self._change(batch, users={request.name: None})
        self._token_changes.append(lambda tokens: tokens.forget_user(request.name))

    def _user_change_password(
        self, batch: WriteBatch, request: rpc_pb2.AuthUserChangePasswordRequest
    ) -> None:
        user = self._user(request.name)
        password = b"" if user.options.no_password else _decoded(request.hashedPassword)
        changed = User(name=user.name, password=password, roles=user.roles, options=user.options)
        self._change(batch, users={request.name: changed})
        self._token_changes.append(lambda tokens: tokens.forget_user(request.name))

    def _grant_role(self, batch: WriteBatch, request: rpc_pb2.AuthUserGrantRoleRequest) -> None:
        """The role root may be granted before it exists. Granting a role twice changes nothing."""
        user = self._user(request.user)
        if request.role != ROOT:
            self._role(request.role)
        if request.role not in user.roles:
            changed = _with_roles(user, sorted([*user.roles, request.role]))
            self._change(batch, users={request.user: changed})

    def _revoke_role(self, batch: WriteBatch, request: rpc_pb2.AuthUserRevokeRoleRequest) -> None:
        if self.state.enabled and request.name == ROOT and request.role == ROOT:
            raise InvalidAuthManagement
        user = self._user(request.name)
        if request.role not in user.roles:
            raise RoleNotGranted
        self._change(batch, users={request.name: _without_role(user, request.role)})

    def _role_add(self, batch: WriteBatch, request: rpc_pb2.AuthRoleAddRequest) -> None:
        if not request.name:
            raise RoleEmpty
        if request.name in self.state.roles:
            raise RoleExists
        self._change(batch, roles={request.name: Role(name=request.name.encode())})

    def _role_delete(self, batch: WriteBatch, request: rpc_pb2.AuthRoleDeleteRequest) -> None:
        if self.state.enabled and request.role == ROOT:
            raise InvalidAuthManagement
        self._role(request.role)
        users = {
            name: _without_role(user, request.role)
            for name, user in self.state.users.items()
            if request.role in user.roles
        }
        if batch.format_version >= USER_ORDER_VERSION:
            # Members compare what they write. After a restart the users are in order of their
            # names, and before it in the order of their creation.
            users = dict(sorted(users.items()))
        self._change(batch, users=users, roles={request.role: None})

    def _grant_permission(
        self, batch: WriteBatch, request: rpc_pb2.AuthRoleGrantPermissionRequest
    ) -> None:
        """As in etcd, only the first permission of a key is a candidate for replacement."""
        if not request.HasField("perm"):
            raise PermissionNotGiven
        key, end = request.perm.key, request.perm.range_end
        if not key or (end and end != b"\x00" and key >= end):
            raise InvalidAuthManagement
        role = Role()
        role.CopyFrom(self._role(request.name))
        permissions = role.keyPermission
        position = bisect_left(permissions, key, key=_key_of)
        found = permissions[position] if position < len(permissions) else None
        if found is not None and (found.key, found.range_end) == (key, end):
            found.permType = request.perm.permType
        else:
            permissions.append(Permission(key=key, range_end=end, permType=request.perm.permType))
            permissions.sort(key=_key_of)
        self._change(batch, roles={request.name: role})

    def _revoke_permission(
        self, batch: WriteBatch, request: rpc_pb2.AuthRoleRevokePermissionRequest
    ) -> None:
        role, key_range = self._role(request.role), (request.key, request.range_end)
        kept = [p for p in role.keyPermission if (p.key, p.range_end) != key_range]
        if len(kept) == len(role.keyPermission):
            raise PermissionNotGranted
        self._change(batch, roles={request.role: Role(name=role.name, keyPermission=kept)})

    # --- helpers -------------------------------------------------------------------------------

    def _user(self, name: str) -> User:
        try:
            return self.state.users[name]
        except KeyError:
            raise UserNotFound from None

    def _role(self, name: str) -> Role:
        try:
            return self.state.roles[name]
        except KeyError:
            raise RoleNotFound from None

    def _change(
        self,
        batch: WriteBatch,
        *,
        users: Mapping[str, User | None] | None = None,
        roles: Mapping[str, Role | None] | None = None,
    ) -> None:
        """Go to the next revision, with these users and roles stored, or removed where None is."""
        self.state = self.state.changed(users or {}, roles or {})
        batch.auth_put(int(self.state.enabled), self.state.revision)
        for name, user in (users or {}).items():
            batch.auth_user_put(name, None if user is None else user.SerializeToString())
        for name, role in (roles or {}).items():
            batch.auth_role_put(name, None if role is None else role.SerializeToString())


def _assign(token: str, login: LoginRequest, tokens: SimpleTokens) -> None:
    """Tokens are this member's own, so they may depend on its clock."""
    age_seconds = time.time() - login.proposed_ms / 1000 if login.proposed_ms else 0.0
    tokens.assign(token, login.name, age_seconds)


def _decoded(hashed_password: str) -> bytes:
    """Decode a password hash from base64, the form in which a client may send it too."""
    try:
        return b64decode(hashed_password, validate=True)
    except ValueError:
        raise NoPasswordUser from None


def _key_of(permission: Permission) -> bytes:
    return permission.key


def _without_role(user: User, role: str) -> User:
    return _with_roles(user, [name for name in user.roles if name != role])


def _with_roles(user: User, roles: list[str]) -> User:
    return User(name=user.name, password=user.password, roles=roles, options=user.options)


_A = AuthApplier
_CHANGES: Final[Mapping[str, tuple[Callable[[AuthApplier, WriteBatch, Any], None], Any]]] = {
    "auth_enable": (_A._enable, rpc_pb2.AuthEnableResponse),
    "auth_disable": (_A._disable, rpc_pb2.AuthDisableResponse),
    "user_add": (_A._user_add, rpc_pb2.AuthUserAddResponse),
    "user_delete": (_A._user_delete, rpc_pb2.AuthUserDeleteResponse),
    "user_change_password": (
        _A._user_change_password,
        rpc_pb2.AuthUserChangePasswordResponse,
    ),
    "user_grant_role": (_A._grant_role, rpc_pb2.AuthUserGrantRoleResponse),
    "user_revoke_role": (_A._revoke_role, rpc_pb2.AuthUserRevokeRoleResponse),
    "role_add": (_A._role_add, rpc_pb2.AuthRoleAddResponse),
    "role_delete": (_A._role_delete, rpc_pb2.AuthRoleDeleteResponse),
    "role_grant_permission": (_A._grant_permission, rpc_pb2.AuthRoleGrantPermissionResponse),
    "role_revoke_permission": (_A._revoke_permission, rpc_pb2.AuthRoleRevokePermissionResponse),
}
AUTH_KINDS: Final = frozenset({"login", *_CHANGES})
