"""Identifies callers, by a token or by the connection's certificate, and issues tokens.

The rules are etcd's (`server/auth/store.go`, `server/etcdserver/v3_server.go`). A few separate
threads with a bounded queue hash passwords, so that logins delay nothing else. Neither passwords
nor tokens are ever logged. Event loop.
"""

import asyncio
import os
import threading
import time
from base64 import b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from kvshim.auth.passwords import hash_password, password_matches
from kvshim.auth.registry import AuthRegistry
from kvshim.auth.simple_tokens import index_of, new_prefix
from kvshim.auth.state import NOBODY, CallerIdentity
from kvshim.base.errors import (
    AuthFailed,
    AuthNotEnabled,
    InvalidAuthToken,
    NoPasswordUser,
    OutOfResources,
    RequestError,
    TooManyLogins,
    UserEmpty,
)
from kvshim.base.rpc import Call
from kvshim.base.threads import start_pool
from kvshim.cluster.reads.reader import Reader
from kvshim.config.model import AuthConfig, TokenKind
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.command_pb2 import LoginResponse

if TYPE_CHECKING:
    from kvshim.auth.signed_tokens import SignedTokens

HASH_THREADS: Final = max(1, (os.cpu_count() or 2) // 2)

NICENESS: Final = 5
"""Niceness of the threads that hash: consensus and answers have priority."""

NAME_CHARACTERS_LOGGED: Final = 64


class Authenticator:
    """Identifies callers while authentication is on. Raises `StartupError` for unusable keys.

    `by_certificate` is etcd's `--client-cert-auth`: for a caller without a token, the client
    certificate names the user.
    """

    def __init__(
        self,
        registry: AuthRegistry,
        config: AuthConfig,
        reader: Reader,
        logger: Logger,
        *,
        by_certificate: bool,
    ) -> None:
        self.registry = registry
        registry.tokens.ttl_seconds = config.simple_ttl_s
        self._reader = reader
        self._logger = logger
        self._kind = config.kind
        self._cost = config.bcrypt_cost
        self._hashing_max = config.pending_logins_max
        self._signed: SignedTokens | None = None
        if config.signed is not None:
            from kvshim.auth.signed_tokens import SignedTokens

            self._signed = SignedTokens(config.signed)
        self._by_certificate = by_certificate
        self._hashers: ThreadPoolExecutor | None = None
        """Started for the first password: most clusters have none."""
        self._hashing = 0

    def stop(self) -> None:
        """Stop the threads that hash."""
        if self._hashers is not None:
            self._hashers.shutdown(wait=False, cancel_futures=True)

    async def confirm_logins(self) -> None:
        """Note that this member has every login up to now. Raises `RequestError`."""
        if self.registry.state.enabled and self._kind is TokenKind.SIMPLE:
            began = time.monotonic()
            await self._reader.confirmed()
            self.registry.tokens.confirmed_at = began

    # --- callers -------------------------------------------------------------------------------

    async def identify(self, call: Call) -> CallerIdentity | None:
        """The caller's identity. Raises `InvalidAuthToken`.

        None for an anonymous call, and if authentication is off, as it may be after any wait.
        """
        if not self.registry.state.enabled:
            return None
        token = call.metadata.get("token")
        if token is None:
            token = call.metadata.get("authorization")
        if token is not None:
            return await self._owner(token.removeprefix("Bearer "))
        name = call.common_name if self._by_certificate else None
        return None if name is None else CallerIdentity(name, self.registry.state.revision)

    async def require(self, call: Call) -> CallerIdentity:
        """The caller's identity. Raises `UserEmpty` for an anonymous call."""
        caller = await self.identify(call)
        if caller is None and self.registry.state.enabled:
            raise UserEmpty
        return caller or NOBODY

    async def require_admin(self, call: Call) -> None:
        """While authentication is on, raise unless the caller has the role root."""
        caller = await self.identify(call)  # may wait for entries that change the state
        self.registry.state.check_admin(caller)

    async def _owner(self, token: str) -> CallerIdentity:
        if self._signed is not None:
            return self._signed.read(token)
        index = index_of(token)
        if index is None or self._kind is TokenKind.NONE:
            raise InvalidAuthToken
        if not self._reader.has_applied(index):
            # A login at another member created it: after a linearizable read this member has it
            # too.
            with suppress(RequestError):
                await self._reader.linearizable()
        revision = self.registry.state.revision  # read after the wait, which may have raised it
        user = self.registry.tokens.use(token)
        if user is None:
            raise InvalidAuthToken
        return CallerIdentity(user, revision)

    # --- logging in ----------------------------------------------------------------------------

    async def check_password(self, name: str, password: str) -> int:
        """Check a password. Returns the revision of users and permissions at which it was right.

        Raises `AuthNotEnabled`, `AuthFailed`, `NoPasswordUser`, `TooManyLogins`.
        """
        state = self.registry.state
        if not state.enabled:
            raise AuthNotEnabled
        user = state.users.get(name)
        try:
            if user is None:
                raise AuthFailed
            if user.options.no_password:
                raise NoPasswordUser
            hashed, given = user.password, password.encode()
            if not await self._on_thread(lambda: password_matches(given, hashed)):
                raise AuthFailed
        except (AuthFailed, NoPasswordUser) as refusal:
            self._log_refusal(name, refusal)
            raise
        return state.revision

    async def hashed(self, password: str) -> str:
        """The hash of a new password in the form that commands carry. Raises `PasswordTooLong`."""
        given, cost = password.encode(), self._cost
        return b64encode(await self._on_thread(lambda: hash_password(given, cost))).decode()

    def token_prefix(self) -> str:
        """The secret part of the token that a login's command creates, or ""."""
        return new_prefix() if self._kind is TokenKind.SIMPLE else ""

    async def token(self, name: str, login: LoginResponse) -> str:
        """The token for the client of an applied login. Raises `VerifyOnly`, `AuthFailed`."""
        if self._kind is TokenKind.NONE:
            raise AuthFailed
        signed = self._signed
        if signed is None:
            return login.token
        return await self._on_thread(lambda: signed.sign(name, login.auth_revision))

    async def _on_thread[T](self, work: Callable[[], T]) -> T:
        if self._hashing >= self._hashing_max:
            raise TooManyLogins
        self._hashing += 1
        try:
            if self._hashers is None:
                self._hashers = start_pool(HASH_THREADS, "password", _lower_priority)
            return await asyncio.get_running_loop().run_in_executor(self._hashers, work)
        except OSError as error:  # the first password starts the threads, and loads bcrypt
            raise OutOfResources(error) from error
        finally:
            self._hashing -= 1

    def _log_refusal(self, name: str, refusal: RequestError) -> None:
        self._logger.warn(
            LogEvent.LOGIN_REFUSED, user=name[:NAME_CHARACTERS_LOGGED], reason=refusal.message
        )


def _lower_priority() -> None:
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICENESS)
