"""Unusable keys for signed tokens stop the start with one sentence."""

import base64
import hmac
import json
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from kvshim.auth.signed_tokens import SignedTokens
from kvshim.auth.state import CallerIdentity
from kvshim.base.errors import InvalidAuthToken, StartupError
from kvshim.config.model import SignedTokenConfig
from tests.support.authority import Authority
from tests.support.messages import says, wording

SECRET = b"s" * 64
KEY = jwt.Key.from_secret(SECRET)

PEM, PLAIN = Encoding.PEM, NoEncryption()


def private(path: Path, key: object, encryption: object = PLAIN) -> Path:
    path.write_bytes(key.private_bytes(PEM, PrivateFormat.PKCS8, encryption))
    return path


def public(path: Path, key: object) -> Path:
    path.write_bytes(key.public_key().public_bytes(PEM, PublicFormat.SubjectPublicKeyInfo))
    return path


def refusal(method: str, private_key: Path | None, public_key: Path | None) -> str:
    with pytest.raises(StartupError) as caught:
        SignedTokens(SignedTokenConfig(method, public_key, private_key, 300))
    return str(caught.value)


def test_unusable_signing_keys_stop_the_start(tmp_path: Path):
    rsa_key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    first = private(tmp_path / "rsa", rsa_key)
    second = public(tmp_path / "ec.pub", ec.generate_private_key(ec.SECP256R1()))
    locked = private(tmp_path / "locked", rsa_key, BestAvailableEncryption(b"x"))
    empty = tmp_path / "empty"
    empty.write_bytes(b"")
    ed = private(tmp_path / "ed", ed25519.Ed25519PrivateKey.generate())
    curve = private(tmp_path / "curve", ec.generate_private_key(ec.SECP384R1()))
    assert says(refusal("RS256", first, second), wording("auth_token.keys_mismatch"))
    assert says(refusal("RS256", None, None), wording("auth_token.key_missing"))
    assert says(refusal("HS256", None, second), wording("auth_token.private_key_missing"))
    assert says(refusal("HS256", empty, None), wording("auth_token.private_key_missing"))
    assert says(refusal("RS256", tmp_path / "none", None), wording("auth_token.key_unreadable"))
    assert says(refusal("RS256", locked, None), wording("auth_token.invalid_private_key"))
    assert says(refusal("RS256", second, None), wording("auth_token.invalid_private_key"))
    assert says(refusal("RS256", None, first), wording("auth_token.invalid_public_key"))
    assert says(
        refusal("RS256", ed, None), wording("auth_token.key_for_other_method", method="RS256")
    )
    assert says(
        refusal("EdDSA", first, None), wording("auth_token.key_for_other_method", method="EdDSA")
    )
    assert says(
        refusal("ES256", curve, None), wording("auth_token.key_for_other_method", method="ES256")
    )


def test_certificate_is_accepted_as_public_key(tmp_path: Path):
    issued = Authority(tmp_path).issue("signer")
    config = SignedTokenConfig("ES256", issued.cert_file, issued.key_file, 300)
    tokens = SignedTokens(config)
    assert tokens.read(tokens.sign("ann", 7)).user == "ann"


@pytest.mark.parametrize("method", ["HS256", "HS384", "HS512"])
def test_hmac_secret_may_be_any_bytes(tmp_path: Path, method: str):
    """Also a PEM file, which people have at hand, and bytes that look like a key in JSON."""
    issued = Authority(tmp_path).issue("signer")
    bytes_ = tmp_path / "bytes"
    bytes_.write_bytes(b"\x00\xff\n")
    key_set = tmp_path / "jwk"
    key_set.write_text('{"kty": "oct", "k": "c2VjcmV0"}')
    for secret in (issued.key_file, issued.cert_file, bytes_, key_set):
        tokens = SignedTokens(SignedTokenConfig(method, None, secret, 300))
        token = tokens.sign("ann", 7)
        assert tokens.read(token) == CallerIdentity("ann", 7)
        signed, _, signature = token.rpartition(".")
        digest = hmac.digest(secret.read_bytes(), signed.encode(), f"sha{method[2:]}")
        assert base64.urlsafe_b64encode(digest).decode().rstrip("=") == signature


@pytest.mark.parametrize(
    "times",
    [{"exp": 1}, {"exp": "soon"}, {"nbf": 1 << 40}, {"exp": None}, {"nbf": "x"}],
)
def test_signed_token_outside_its_time_is_refused(tmp_path: Path, times: dict[str, object]):
    secret = tmp_path / "secret"
    secret.write_bytes(SECRET)
    tokens = SignedTokens(SignedTokenConfig("HS256", None, secret, 300))
    claims = {"username": "ann", "revision": 7}
    encode = jwt.PyJWS().encode
    assert tokens.read(encode(json.dumps(claims).encode(), KEY, "HS256")).user == "ann"
    with pytest.raises(InvalidAuthToken):
        tokens.read(encode(json.dumps(claims | times).encode(), KEY, "HS256"))


@pytest.mark.parametrize(
    "wrong",
    [{"username": None}, {"username": ["root"]}, {"revision": True}, {"revision": -1}],
)
def test_signed_token_needs_a_name_and_a_revision(tmp_path: Path, wrong: dict[str, object]):
    secret = tmp_path / "secret"
    secret.write_bytes(SECRET)
    tokens = SignedTokens(SignedTokenConfig("HS256", None, secret, 300))
    with pytest.raises(InvalidAuthToken):
        tokens.read(jwt.encode({"username": "ann", "revision": 7} | wrong, KEY, "HS256"))
