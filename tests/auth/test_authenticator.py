"""Callers are identified on a member that lags behind the one of their login."""

from types import SimpleNamespace
from typing import Any, cast

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import AuthState
from kvshim.config.model import AuthConfig, TokenKind
from kvshim.serving.api.authenticator import Authenticator

LOGIN = 70


class Behind:
    """The reader of a member that has not applied the login yet, nor the entries before it."""

    def __init__(self, book: AuthRegistry) -> None:
        self.book = book
        self.applied = LOGIN - 10

    def has_applied(self, index: int) -> bool:
        return self.applied >= index

    async def linearizable(self) -> None:
        self.book.state = self.book.state.changed()
        self.book.tokens.assign(f"secret.{LOGIN}", "bob")
        self.applied = LOGIN


async def test_token_from_other_member_has_revision_after_the_wait():
    book = AuthRegistry(AuthState(enabled=True))
    config = AuthConfig(TokenKind.SIMPLE, 300.0, None, 4, 128)
    reader, logger = cast("Any", Behind(book)), cast("Any", None)
    authenticator = Authenticator(book, config, reader, logger, by_certificate=False)
    call = SimpleNamespace(metadata={"token": f"secret.{LOGIN}"}, common_name=None)
    before = book.state.revision
    try:
        caller = await authenticator.identify(cast("Any", call))
    finally:
        authenticator.stop()
    assert caller is not None
    assert caller.user == "bob"
    assert caller.revision == book.state.revision == before + 1
