"""Join tokens in the replicated state: added once, then spent once. Apply thread.

The command contains the proposer's clock, so that all members agree on expiry. The same key
may spend a token again: a joiner that crashed half-way continues, while a second joiner is refused.
"""

from typing import Final

from kvshim.base.errors import TokenRefused
from kvshim.pb.kvshim.token_pb2 import (
    Token,
    TokenAddRequest,
    TokenAddResponse,
    Tokens,
    TokenSpendRequest,
    TokenSpendResponse,
)
from kvshim.store.apply.members import ReadsMeta, WritesMeta
from kvshim.store.apply.outcome import Applied

META_NAME: Final = "tokens"
TOKENS_MAX: Final = 64
"""Tokens that have not expired. Bounds the memory of every member."""


def find_token(view: ReadsMeta, token_id: bytes) -> Token | None:
    """The token with this id, even an expired or spent one."""
    return next((token for token in _load(view).tokens if token.id == token_id), None)


def apply_token_add(batch: WritesMeta, request: TokenAddRequest) -> Applied:
    """Add a token, and remove expired ones."""
    tokens = [token for token in _load(batch).tokens if token.expires_ms > request.now_ms]
    if any(token.id == request.token.id for token in tokens):
        raise TokenRefused("the join token already exists")
    if len(tokens) >= TOKENS_MAX:
        raise TokenRefused(
            f"too many join tokens (the limit is {TOKENS_MAX}): wait for some to expire"
        )
    batch.meta_put(META_NAME, Tokens(tokens=[*tokens, request.token]).SerializeToString())
    return Applied(TokenAddResponse())


def apply_token_spend(batch: WritesMeta, request: TokenSpendRequest) -> Applied:
    """Bind the token to the first key that uses it."""
    tokens = _load(batch)
    token = next((token for token in tokens.tokens if token.id == request.id), None)
    if token is None or token.expires_ms <= request.now_ms:
        raise TokenRefused(
            "the join token is unknown or has expired: create a new one with kvshim add-node"
        )
    if token.spent_by not in (b"", request.spent_by):
        raise TokenRefused(
            "the join token was already used by another node: create a new one with kvshim add-node"
        )
    if not token.spent_by:
        token.spent_by = request.spent_by
        batch.meta_put(META_NAME, tokens.SerializeToString())
    return Applied(TokenSpendResponse(token=token))


def forget_tokens(batch: WritesMeta) -> None:
    """Invalidate all join tokens."""
    batch.meta_put(META_NAME, Tokens().SerializeToString())


def _load(view: ReadsMeta) -> Tokens:
    return Tokens.FromString(view.meta(META_NAME) or b"")
