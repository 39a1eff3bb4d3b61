"""The cluster's CA for clients. Its certificates admit clients, but not members.

Its key is derived from the key of the cluster's CA (HKDF, RFC 5869), so every voter has it, and it
is stored nowhere. The derivation cannot be reversed: whoever learns the key can admit clients, not
members. Each voter signs the CA's certificate itself. Name, key and dates are the same everywhere,
so all members accept what one voter signs. Pure: bytes in, bytes out.
"""

import hashlib
from datetime import timedelta
from typing import Final

from kvshim.pki.certificates import (
    CertificateAuthority,
    PkiError,
    PrivateKey,
    inspect,
    load_key,
    refuse_expired,
)
from kvshim.pki.crypto import ec, hashes, hkdf, oid, x509
from kvshim.pki.issuing import at, self_signed, signed

CLIENT_VALIDITY: Final = timedelta(days=3650)
"""Nothing renews these certificates, and all API servers would fail on the same day."""

_LABEL: Final = b"kvshim client CA 1"
_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_KEY_BYTES: Final = 48
"""16 more than a key has, so that all keys are equally likely (FIPS 186-5, A.2.1)."""
_SERIAL_BYTES: Final = 16


class ClientAuthority:
    """Signs clients' certificates. Every voter can create it."""

    def __init__(self, cluster_ca: CertificateAuthority) -> None:
        """Derive the CA for clients from the cluster's CA."""
        self._key = _derived(load_key(cluster_ca.key_pem))
        known = inspect(cluster_ca.certificate_der)
        self.certificate_der = self_signed(
            self._key,
            f"{known.subject} clients",
            at(known.not_before),
            at(known.not_after),
            serial_number=_serial_number(self._key),
        )

    def issue(
        self,
        public: ec.EllipticCurvePublicKey,
        name: str,
        now: float,
        *,
        validity: timedelta = CLIENT_VALIDITY,
    ) -> bytes:
        """A client's certificate (DER). With authentication on, `name` is the user's name.

        Raises `PkiError` for a name that a certificate cannot hold, or if the CA has expired.
        """
        if not name.strip() or not name.isprintable():
            raise PkiError("a client certificate requires a name of printable characters")
        own = x509.load_der_x509_certificate(self.certificate_der)
        refuse_expired(own, now)
        try:
            return signed(
                public,
                name,
                own,
                self._key,
                now=at(now),
                validity=validity,
                usages=[oid.ExtendedKeyUsageOID.CLIENT_AUTH],
            )
        except ValueError:
            raise PkiError(
                f"{name!r} is too long for a certificate name: the limit is 64 characters"
            ) from None


def _derived(ca_key: PrivateKey) -> PrivateKey:
    secret = ca_key.private_numbers().private_value.to_bytes(32, "big")
    derivation = hkdf.HKDF(hashes.SHA256(), _KEY_BYTES, salt=None, info=_LABEL)
    number = int.from_bytes(derivation.derive(secret), "big")
    return ec.derive_private_key(number % (_P256_ORDER - 1) + 1, ec.SECP256R1())


def _serial_number(key: PrivateKey) -> int:
    """The same number in all copies: different certificates of a CA need different numbers."""
    x = key.public_key().public_numbers().x.to_bytes(32, "big")
    return int.from_bytes(hashlib.sha256(x).digest()[:_SERIAL_BYTES], "big") or 1
