"""Join tokens in the replicated state: stored, spent and refused."""

import pytest

from kvshim.base.errors import TokenRefused
from kvshim.pb.kvshim.token_pb2 import Token, TokenAddRequest, TokenSpendRequest
from kvshim.store.apply.join_tokens import (
    TOKENS_MAX,
    apply_token_add,
    apply_token_spend,
    find_token,
)
from tests.support.messages import pattern, wording


class Meta:
    def __init__(self):
        self.values = {}

    def meta(self, name):
        return self.values.get(name)

    def meta_put(self, name, value):
        self.values[name] = value


def add(batch, token_id, expires_ms=1000, now_ms=0):
    token = Token(id=token_id, verifier=b"v", expires_ms=expires_ms)
    apply_token_add(batch, TokenAddRequest(token=token, now_ms=now_ms))


def spend(batch, token_id, by, now_ms=1):
    request = TokenSpendRequest(id=token_id, spent_by=by, now_ms=now_ms)
    return apply_token_spend(batch, request).response.token


def test_join_token_is_spent_by_one_key_only():
    batch = Meta()
    add(batch, b"t")
    assert spend(batch, b"t", b"first").spent_by == b"first"
    with pytest.raises(TokenRefused, match=pattern(wording("admission.token_used"))):
        spend(batch, b"t", b"second")
    assert spend(batch, b"t", b"first").spent_by == b"first"


def test_join_token_expiry_uses_time_in_command():
    batch = Meta()
    add(batch, b"t", expires_ms=1000)
    with pytest.raises(TokenRefused, match=pattern(wording("admission.token_unknown"))):
        spend(batch, b"t", b"k", now_ms=1000)
    assert find_token(batch, b"t").spent_by == b""
    assert spend(batch, b"t", b"k", now_ms=999).spent_by == b"k"


def test_unknown_and_duplicate_join_tokens_are_refused():
    batch = Meta()
    with pytest.raises(TokenRefused, match=pattern(wording("admission.token_unknown"))):
        spend(batch, b"t", b"k")
    add(batch, b"t")
    with pytest.raises(TokenRefused, match=pattern(wording("admission.token_exists"))):
        add(batch, b"t")


def test_join_tokens_are_bounded_and_expired_ones_removed():
    batch = Meta()
    for number in range(TOKENS_MAX):
        add(batch, bytes([number]), expires_ms=1000)
    with pytest.raises(TokenRefused, match=pattern(wording("admission.too_many_tokens"))):
        add(batch, b"one more", expires_ms=2000, now_ms=999)
    add(batch, b"one more", expires_ms=2000, now_ms=1000)
    assert find_token(batch, bytes([0])) is None
    assert len(batch.values["tokens"]) < 100
