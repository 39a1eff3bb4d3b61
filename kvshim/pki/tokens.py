"""Join tokens: 128 random bits that admit their holder once. Pure.

A signing key is derived from the token, a verifier (its public half) from the key, and an id from
the verifier. The cluster stores only the verifier, so its data cannot be used to join. The holder
sends only a signature over the whole handshake, so not even the server that checks it
learns the token.
"""

import base64
import binascii
import hashlib
import re
import secrets
from dataclasses import dataclass
from typing import Final, Self

from kvshim.pki.certificates import PkiError
from kvshim.pki.crypto import ed25519, exceptions, serialization

TOKEN_BYTES: Final = 16
ID_BYTES: Final = 8

FINGERPRINT_CHARACTERS: Final = 64

_FINGERPRINT = re.compile(rf"[0-9a-f]{{{FINGERPRINT_CHARACTERS}}}")
_SEED_LABEL: Final = b"kvshim join token, version 1\0"
_PROOF_LABEL: Final = b"kvshim join proof, version 1\0"


@dataclass(frozen=True, slots=True, repr=False)
class JoinToken:
    """A secret, and the fingerprint of its CA. There is no `repr`, to keep it out of logs."""

    secret: bytes
    ca_fingerprint: str

    @classmethod
    def create(cls, ca_fingerprint: str) -> Self:
        """A new token for a cluster.

        Its text has no hyphen: the second half of a token that a terminal has broken in two must
        not look like a flag.
        """
        while True:
            made = cls(secrets.token_bytes(TOKEN_BYTES), ca_fingerprint)
            if "-" not in made.text:
                return made

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `<token>.<fingerprint>`, as `add-node` prints it. Raises `PkiError`.

        Line breaks are ignored, since mails and terminals insert them.
        """
        encoded, _, ca_fingerprint = "".join(text.split()).partition(".")
        try:
            secret = base64.urlsafe_b64decode(encoded.encode() + b"==")
        except ValueError, binascii.Error:
            secret = b""
        if len(secret) != TOKEN_BYTES or not _FINGERPRINT.fullmatch(ca_fingerprint):
            raise PkiError(
                "invalid join token: copy everything that `kvshim add-node` prints after the #"
            )
        return cls(secret, ca_fingerprint)

    @staticmethod
    def is_truncated(text: str) -> bool:
        """Is the text a truncated token?"""
        fingerprint = "".join(text.split()).rpartition(".")[2]
        return len(fingerprint) < FINGERPRINT_CHARACTERS

    @property
    def text(self) -> str:
        """`<token>.<fingerprint>`."""
        encoded = base64.urlsafe_b64encode(self.secret).decode().rstrip("=")
        return f"{encoded}.{self.ca_fingerprint}"

    @property
    def verifier(self) -> bytes:
        """The part of the token that the cluster stores."""
        return (
            self._key()
            .public_key()
            .public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)
        )

    @property
    def id(self) -> bytes:
        """The id of the token."""
        return token_id(self.verifier)

    def prove(self, *parts: bytes) -> bytes:
        """Sign the transcript."""
        return self._key().sign(_transcript(parts))

    def _key(self) -> ed25519.Ed25519PrivateKey:
        seed = hashlib.sha256(_SEED_LABEL + self.secret).digest()
        return ed25519.Ed25519PrivateKey.from_private_bytes(seed)


def token_id(verifier: bytes) -> bytes:
    """The id of the token that has this verifier."""
    return hashlib.sha256(verifier).digest()[:ID_BYTES]


def proof_holds(verifier: bytes, proof: bytes, *parts: bytes) -> bool:
    """Did the holder of the token sign exactly this?"""
    try:
        ed25519.Ed25519PublicKey.from_public_bytes(verifier).verify(proof, _transcript(parts))
    except exceptions.InvalidSignature, ValueError:
        return False
    return True


def _transcript(parts: tuple[bytes, ...]) -> bytes:
    """Join the parts, each with its length, so that no byte can move from one part to another."""
    return _PROOF_LABEL + b"".join(len(part).to_bytes(4, "big") + part for part in parts)
