"""What the revocation lists of one file revoke. Any thread.

As in etcd, the lists' signatures and dates are not checked: the operator has chosen the file.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.pki.chains import pem_blocks, readable_certificates, trusted_signers
from kvshim.pki.crypto import x509
from kvshim.pki.decoding import decode_pem
from raft.paths import read_settings

_RANDOM_SERIAL_MIN: Final = 1 << 48
"""Smaller serial numbers may come from a counter, so two CAs can issue the same one."""


class Revocations:
    """One list in DER, as etcd reads it, or any number of them in PEM."""

    def __init__(self, path: Path) -> None:
        """Raises `StartupError`."""
        with os_errors_as(StartupError, f"cannot read the revocation list {path}"):
            data = read_settings(path)
        try:
            self._lists = [
                (each.issuer, frozenset(entry.serial_number for entry in each))
                for each in _lists_in(data)
            ]
        except ValueError, x509.InvalidVersion:
            raise StartupError(f"the revocation list {path} is not a readable X.509 CRL") from None

    def revokes(self, chain: bytes, trusted: bytes) -> bool:
        """Is a certificate of `chain` revoked, or a CA above it in `trusted`? Raises `PkiError`."""
        _, first_list = self._lists[0]
        if decode_pem(chain).serial_number in first_list:
            return True  # etcd's rule, whoever has issued the list
        return any(map(self._names, (*pem_blocks(chain), *trusted_signers(chain, trusted))))

    def _names(self, pem: bytes) -> bool:
        serial = decode_pem(pem).serial_number
        issuers = [issuer for issuer, serials in self._lists if serial in serials]
        if issuers and serial < _RANDOM_SERIAL_MIN:
            with suppress(ValueError):  # if the issuer cannot be read, the number decides
                (certificate,) = readable_certificates(pem)
                return certificate.issuer in issuers
        return bool(issuers)


def holds_lists(path: Path) -> bool:
    """Is the file a whole list, or several? Quicker than `Revocations`, which reads each entry."""
    try:
        return bool(_lists_in(read_settings(path)))
    except OSError, ValueError, x509.InvalidVersion:
        return False


def _lists_in(data: bytes) -> list[x509.CertificateRevocationList]:
    blocks = pem_blocks(data, b"X509 CRL")
    if len(blocks) != data.count(b"-----BEGIN X509 CRL"):
        raise ValueError("a list is truncated")
    return list(map(x509.load_pem_x509_crl, blocks)) or [x509.load_der_x509_crl(data)]
