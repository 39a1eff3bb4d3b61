"""etcdserverpb.Auth: switching authentication on and off, logins, users, roles and permissions.

Changes go through the log, and apply allows or refuses them. etcd sends reads through the log too;
here they are linearizable reads, which return the same. Event loop.
"""

import time

from google.protobuf.message import Message

from kvshim.auth.state import NOBODY, ROOT, AuthState, CallerIdentity
from kvshim.base.errors import AuthOldRevision, RoleNotFound, UserNotFound
from kvshim.base.rpc import Call, Method, Reply, Unary
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.etcd.auth_pb2 import Permission
from kvshim.pb.kvshim.command_pb2 import LoginRequest, LoginResponse
from kvshim.serving.api.authenticator import Authenticator
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.header import Headers
from kvshim.store.apply.commands import Command

_EVERYTHING = (Permission(permType=Permission.READWRITE, key=b"", range_end=b"\x00"),)
"""The permissions that etcd reports for the role root."""

LOGIN_TRIES_MAX = 10
"""How often a login checks the password again because users changed meanwhile."""


class AuthService:
    """Handlers of Auth."""

    def __init__(
        self, changes: ClientProposals, reader: Reader, auth: Authenticator, headers: Headers
    ) -> None:
        self._proposals = changes
        self._reader = reader
        self._auth = auth
        self._registry = auth.registry
        self._headers = headers

    def methods(self) -> list[Method]:
        """The service's table."""
        pb, auth = rpc_pb2, "/etcdserverpb.Auth/"
        return [
            self._proposed("AuthEnable", "auth_enable"),
            self._proposed("AuthDisable", "auth_disable"),
            Unary(auth + "AuthStatus", pb.AuthStatusRequest, self.status),
            Unary(auth + "Authenticate", pb.AuthenticateRequest, self.authenticate),
            Unary(auth + "UserAdd", pb.AuthUserAddRequest, self.user_add),
            Unary(auth + "UserGet", pb.AuthUserGetRequest, self.user_get),
            Unary(auth + "UserList", pb.AuthUserListRequest, self.user_list),
            self._proposed("UserDelete", "user_delete"),
            Unary(
                auth + "UserChangePassword",
                pb.AuthUserChangePasswordRequest,
                self.user_change_password,
            ),
            self._proposed("UserGrantRole", "user_grant_role"),
            self._proposed("UserRevokeRole", "user_revoke_role"),
            self._proposed("RoleAdd", "role_add"),
            Unary(auth + "RoleGet", pb.AuthRoleGetRequest, self.role_get),
            Unary(auth + "RoleList", pb.AuthRoleListRequest, self.role_list),
            self._proposed("RoleDelete", "role_delete"),
            self._proposed("RoleGrantPermission", "role_grant_permission"),
            self._proposed("RoleRevokePermission", "role_revoke_permission"),
        ]

    def _proposed(self, name: str, kind: str) -> Method:
        """A method whose request goes into the log as it is; `store.apply.auth` has its rules."""
        stem = "Auth" + name.removeprefix("Auth")
        response = getattr(rpc_pb2, f"{stem}Response")

        async def propose(request: Message, call: Call) -> Reply:
            reply: Reply = await self._proposals.propose(Command(kind, request), response, call)
            return reply

        return Unary(f"/etcdserverpb.Auth/{name}", getattr(rpc_pb2, f"{stem}Request"), propose)

    # --- status and logging in -----------------------------------------------------------------

    async def status(self, _request: rpc_pb2.AuthStatusRequest, call: Call) -> Reply:
        """Whether authentication is on, and its revision, for every caller."""
        await self._caller(call)
        state = self._registry.state
        return rpc_pb2.AuthStatusResponse(
            header=self._headers.make(), enabled=state.enabled, authRevision=state.revision
        )

    async def authenticate(self, request: rpc_pb2.AuthenticateRequest, _call: Call) -> Reply:
        """A token for a name and a password. The password does not leave this member."""
        await self._reader.linearizable()
        name, password = request.name, request.password
        for _ in range(LOGIN_TRIES_MAX):
            checked_revision = await self._auth.check_password(name, password)
            login = LoginRequest(
                name=name,
                token_prefix=self._auth.token_prefix(),
                proposed_ms=int(time.time() * 1000),
            )
            made = await self._proposals.propose_without_user(
                Command("login", login), LoginResponse
            )
            if made.auth_revision == checked_revision:
                token = await self._auth.token(name, made)
                return rpc_pb2.AuthenticateResponse(header=made.header, token=token)
        raise AuthOldRevision

    # --- users ---------------------------------------------------------------------------------

    async def user_add(self, request: rpc_pb2.AuthUserAddRequest, call: Call) -> Reply:
        """Add a user with a password, or one that only a certificate identifies."""
        await self._auth.require_admin(call)  # as apply does, but before a password is hashed
        added = rpc_pb2.AuthUserAddRequest(name=request.name, options=request.options)
        if not request.options.no_password:
            added.hashedPassword = await self._auth.hashed(request.password)
        command = Command("user_add", added)
        return await self._proposals.propose(command, rpc_pb2.AuthUserAddResponse, call)

    async def user_get(self, request: rpc_pb2.AuthUserGetRequest, call: Call) -> Reply:
        """The roles of a user, for administrators and for that user."""
        caller = await self._caller(call)
        state = self._registry.state
        if request.name != caller.user:
            state.check_admin(caller)
        user = state.users.get(request.name)
        if user is None:
            raise UserNotFound
        return rpc_pb2.AuthUserGetResponse(header=self._headers.make(), roles=user.roles)

    async def user_list(self, _request: rpc_pb2.AuthUserListRequest, call: Call) -> Reply:
        """All names, in order."""
        state = await self._as_admin(call)
        return rpc_pb2.AuthUserListResponse(header=self._headers.make(), users=sorted(state.users))

    async def user_change_password(
        self, request: rpc_pb2.AuthUserChangePasswordRequest, call: Call
    ) -> Reply:
        """Change a password, and end the user's logins.

        As in etcd, a client may send the hash instead.
        """
        await self._auth.require_admin(call)  # as apply does, but before a password is hashed
        changed = rpc_pb2.AuthUserChangePasswordRequest(
            name=request.name, hashedPassword=request.hashedPassword
        )
        if request.password:
            changed.hashedPassword = await self._auth.hashed(request.password)
        command = Command("user_change_password", changed)
        return await self._proposals.propose(command, rpc_pb2.AuthUserChangePasswordResponse, call)

    # --- roles ---------------------------------------------------------------------------------

    async def role_get(self, request: rpc_pb2.AuthRoleGetRequest, call: Call) -> Reply:
        """The permissions of a role, for administrators and for users with that role."""
        caller = await self._caller(call)
        state = self._registry.state
        if not state.has_role(caller.user, request.role):
            state.check_admin(caller)
        role = state.roles.get(request.role)
        if role is None:
            raise RoleNotFound
        permissions = _EVERYTHING if request.role == ROOT else role.keyPermission
        return rpc_pb2.AuthRoleGetResponse(header=self._headers.make(), perm=permissions)

    async def role_list(self, _request: rpc_pb2.AuthRoleListRequest, call: Call) -> Reply:
        """All names, in order."""
        state = await self._as_admin(call)
        return rpc_pb2.AuthRoleListResponse(header=self._headers.make(), roles=sorted(state.roles))

    # --- callers -------------------------------------------------------------------------------

    async def _caller(self, call: Call) -> CallerIdentity:
        """The caller, at a linearizable point. Authentication may have begun during the wait."""
        caller = await self._auth.identify(call)
        await self._reader.linearizable()
        return caller or await self._auth.identify(call) or NOBODY

    async def _as_admin(self, call: Call) -> AuthState:
        """The state at a linearizable point. Raise unless the caller is an administrator."""
        caller = await self._caller(call)
        state = self._registry.state
        state.check_admin(caller)
        return state
