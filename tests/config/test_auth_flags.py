"""`--auth-token`, `--auth-token-ttl` and `--bcrypt-cost` follow etcd's rules."""

from pathlib import Path

import pytest

from kvshim.config.errors import ConfigError
from kvshim.config.model import SignedTokenConfig, TokenKind
from tests.config.helpers import loaded
from tests.support.messages import pattern, wording


def auth(*flags: str):
    return loaded(flags).config.auth


def test_auth_token_is_simple_by_default():
    found = auth()
    assert (found.kind, found.signed) == (TokenKind.SIMPLE, None)
    assert (found.simple_ttl_s, found.bcrypt_cost) == (300, 10)


def test_auth_token_kinds_jwt_and_none():
    assert auth("--auth-token=").kind is TokenKind.NONE
    found = auth("--auth-token=jwt,sign-method=RS256,pub-key=p,priv-key=k,ttl=1h")
    assert found.kind is TokenKind.JWT
    assert found.signed == SignedTokenConfig("RS256", Path("p"), Path("k"), 3600)
    default = auth("--auth-token=jwt,sign-method=EdDSA,pub-key=p").signed
    assert default == SignedTokenConfig("EdDSA", Path("p"), None, 300)
    assert auth("--auth-token=simple,any=thing").kind is TokenKind.SIMPLE


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("other", wording("auth_token.unknown_kind")),
        ("jwt", wording("auth_token.unknown_sign_method", method="")),
        ("jwt,sign-method=none", wording("auth_token.unknown_sign_method", method="none")),
        ("jwt,sign-method=rs256", wording("auth_token.unknown_sign_method")),
        ("jwt,sign-method=HS256,ttl=5", wording("auth_token.invalid_ttl")),
        ("jwt,sign-method", wording("auth_token.option_without_value")),
        ("jwt,sign-method=a=b", wording("auth_token.option_without_value")),
        ("jwt,sign-method=HS256,sign-method=HS256", wording("auth_token.option_repeated")),
        ("simple,", wording("auth_token.option_without_value")),
    ],
)
def test_auth_token_refusals(text: str, why: str):
    with pytest.raises(ConfigError, match=pattern(why)):
        auth(f"--auth-token={text}")


def test_auth_token_ttl():
    assert auth("--auth-token-ttl=7").simple_ttl_s == 7
    assert auth("--auth-token-ttl=0").simple_ttl_s == 300


@pytest.mark.parametrize(("given", "taken"), [(4, 4), (31, 31), (3, 10), (0, 10), (32, 10)])
def test_bcrypt_cost(given: int, taken: int):
    found = loaded([f"--bcrypt-cost={given}"])
    assert found.config.auth.bcrypt_cost == taken
    told = [notice.name for notice in found.notices]
    assert ("--bcrypt-cost" in told) == (given != taken)


def test_auth_token_with_an_unknown_jwt_option_is_a_warning():
    found = loaded(["--auth-token=jwt,sign-method=HS256,priv-key=k,colour=red"])
    assert any("colour" in notice.reason for notice in found.notices)
