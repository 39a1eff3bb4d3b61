"""Signed tokens (JWT): any member with the key can read them, and no member stores them.

They are etcd's (`server/auth/jwt.go`), with the claims `username`, `revision` (of users and
permissions at the login) and `exp`. Imported only for `--auth-token=jwt`, since PyJWT takes memory.
"""

import json
import time
import warnings
from contextlib import suppress
from pathlib import Path
from typing import Final

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_pem_public_key

from kvshim.auth.state import CallerIdentity
from kvshim.base.errors import InvalidAuthToken, StartupError, VerifyOnly, os_errors_as
from kvshim.config.model import SignedTokenConfig
from raft.paths import read_settings

_Private = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
_Public = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey

_CURVES: Final = {"ES256": "secp256r1", "ES384": "secp384r1", "ES512": "secp521r1"}


class SignedTokens:
    """Creates and reads tokens by one method. Any thread. Raises `StartupError` for wrong keys."""

    def __init__(self, config: SignedTokenConfig) -> None:
        self._method = config.sign_method
        self._ttl_seconds = config.ttl_seconds
        self._signing, self._verifying = _keys(config)
        self._signatures = jwt.PyJWS([self._method])
        # A short HMAC key is the operator's choice, as in etcd.
        warnings.filterwarnings("ignore", module=r"jwt|kvshim\.auth")

    def sign(self, user: str, revision: int) -> str:
        """A new token. Raises `VerifyOnly` if this member has only the public key."""
        if self._signing is None:
            raise VerifyOnly
        expires = int(time.time() + self._ttl_seconds)
        claims = {"username": user, "revision": revision, "exp": expires}
        payload = json.dumps(claims, separators=(",", ":")).encode()
        return self._signatures.encode(payload, self._signing, self._method)

    def read(self, token: str) -> CallerIdentity:
        """The token's user. Raises `InvalidAuthToken` for an invalid or expired token."""
        try:
            claims = json.loads(self._signatures.decode(token, self._verifying, [self._method]))
        except jwt.PyJWTError, ValueError:
            raise InvalidAuthToken from None
        if not isinstance(claims, dict) or not _is_valid_now(claims):
            raise InvalidAuthToken
        user, revision = claims.get("username"), claims.get("revision")
        if not isinstance(user, str) or isinstance(revision, bool):
            raise InvalidAuthToken
        if not isinstance(revision, int | float) or not 0 <= revision < 1 << 64:
            raise InvalidAuthToken
        return CallerIdentity(user, int(revision))


def _is_valid_now(claims: dict[str, object]) -> bool:
    """True if the token is currently valid.

    Of the registered claims, etcd checks those about time.
    """
    now = time.time()
    until, since = claims.get("exp", now + 1), claims.get("nbf", now)
    if not isinstance(until, int | float) or not isinstance(since, int | float):
        return False
    return since <= now < until


def _keys(config: SignedTokenConfig) -> tuple[jwt.Key | None, jwt.Key]:
    """(key to sign with, or None; key to verify with)."""
    private = _read(config.private_key_file)
    if config.sign_method.startswith("HS"):
        if not private:
            raise StartupError(
                f"--auth-token: {config.sign_method} requires priv-key=FILE, and the file must not"
                " be empty"
            )
        # As in etcd, any bytes are a secret, even a PEM file. A token cannot pass off a public key
        # as one, since only one method is ever accepted.
        secret = jwt.Key.from_secret(private, config.sign_method)
        return secret, secret
    public = _read(config.public_key_file)
    signing = _private_key(private, config) if private else None
    if public:
        verifying = _public_key(public, config)
        if signing is not None and signing.public_key() != verifying:
            raise StartupError("--auth-token: pub-key does not match priv-key")
    elif signing is not None:
        verifying = signing.public_key()
    else:
        raise StartupError(
            "--auth-token: set pub-key=FILE to verify tokens, or priv-key=FILE to sign and verify"
            " them"
        )
    method = config.sign_method
    _check_kind(verifying, method)
    return jwt.Key.load(signing, method) if signing else None, jwt.Key.load(verifying, method)


def _read(path: Path | None) -> bytes:
    if path is None:
        return b""
    with os_errors_as(StartupError, f"--auth-token: cannot read {path}"):
        return read_settings(path)


def _private_key(pem: bytes, config: SignedTokenConfig) -> _Private:
    try:
        key = load_pem_private_key(pem, None)
    except ValueError, TypeError:
        key = None
    if not isinstance(key, _Private):
        raise StartupError(
            f"--auth-token: {config.private_key_file} is not an unencrypted PEM private key"
        )
    return key


def _public_key(pem: bytes, config: SignedTokenConfig) -> _Public:
    key: object = None
    with suppress(ValueError):
        if b"BEGIN CERTIFICATE" in pem:
            key = x509.load_pem_x509_certificate(pem).public_key()
        else:
            key = load_pem_public_key(pem)
    if not isinstance(key, _Public):
        raise StartupError(
            f"--auth-token: {config.public_key_file} is not a PEM public key or certificate"
        )
    return key


def _check_kind(key: _Public, method: str) -> None:
    match method[:2]:
        case "RS" | "PS":
            fits = isinstance(key, rsa.RSAPublicKey)
        case "ES":
            fits = isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == _CURVES[method]
        case _:
            fits = isinstance(key, ed25519.Ed25519PublicKey)
    if not fits:
        raise StartupError(f"--auth-token: the key type does not match sign-method={method}")
