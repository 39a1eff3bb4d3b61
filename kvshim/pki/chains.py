"""Finds who has signed a user's certificate. Pure.

Only a TLS library admits a certificate. These answers serve to refuse one, or to warn about one.
"""

import re
import warnings
from collections.abc import Iterator
from contextlib import suppress

from kvshim.pki.crypto import hashes, oid, padding, rsa, x509


def pem_blocks(text: bytes, label: bytes = b"CERTIFICATE") -> list[bytes]:
    """The PEM blocks with this label, without the text around them."""
    pattern = rb"-----BEGIN %b-----[^-]*-----END %b-----" % (label, label)
    return [block + b"\n" for block in re.findall(pattern, text)]


def readable_certificates(text: bytes) -> list[x509.Certificate]:
    """The certificates in a PEM text that `cryptography` can read. It is stricter than OpenSSL."""
    found = []
    for block in pem_blocks(text):
        # It warns of the serial number 0, which the CAs of older versions of kubeadm have.
        quiet = warnings.catch_warnings(action="ignore")
        with quiet, suppress(ValueError, x509.InvalidVersion):
            found.append(x509.load_pem_x509_certificate(block))
    return found


def trusted_signers(chain: bytes, trusted: bytes) -> Iterator[bytes]:
    """The blocks of `trusted` from which signatures lead to the first certificate of `chain`.

    That includes the certificate itself. Dates, usages and the strength of keys do not count.
    """
    anchors = {each: pem for pem in pem_blocks(trusted) for each in readable_certificates(pem)}
    unused = {*anchors, *filter(_is_ca, readable_certificates(chain))}
    reached = readable_certificates(b"".join(pem_blocks(chain)[:1]))
    while reached:
        certificate = reached.pop()
        if certificate in anchors:
            yield anchors[certificate]
        issuers = {each for each in unused if _has_signed(each, certificate)}
        unused -= issuers
        reached += issuers


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except Exception:  # a stranger wrote it, and the library has many errors for odd fields
        return False


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        if certificate.issuer != issuer.subject:
            return False
        key, algorithm = issuer.public_key(), certificate.signature_algorithm_oid
        if algorithm == oid.SignatureAlgorithmOID.RSA_WITH_SHA1 and isinstance(
            key, rsa.RSAPublicKey
        ):
            signed = certificate.tbs_certificate_bytes  # the call below does not know SHA-1
            key.verify(certificate.signature, signed, padding.PKCS1v15(), hashes.SHA1())
        else:
            certificate.verify_directly_issued_by(issuer)
    except Exception:  # a wrong signature, or as above
        return False
    return True
