"""Keys and certificates on disk, readable only by their owner.

    <data-dir>/pki/ca.crt         the certificate of the cluster's CA
    <data-dir>/pki/ca.key         its key; on voters only
    <data-dir>/pki/node.pem       this member's key, its certificate and the CA's, in one file
    <data-dir>/pki/client-ca.crt  the certificate of the CA for clients; with --client-tls only
    <data-dir>/pki/joining.key    the key of a join in progress

`node.pem` is one file so that key and certificate change together. Every file is replaced by
renaming, so that a crash leaves the old one or the new one. Any thread may call; only one process
uses the data directory. Methods that store keys or certificates wait for a child process
(`kvshim.pki.child`). Those that return objects of `cryptography` are for commands only.
"""

import os
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.files import write_atomically
from kvshim.pki import operations
from kvshim.pki.certificates import (
    CertificateAuthority,
    CertificateInfo,
    PkiError,
    PrivateKey,
    Validity,
    fingerprint,
    inspect,
    key_pem,
    load_key,
    new_key,
)
from kvshim.pki.child import in_child
from kvshim.pki.client_ca import ClientAuthority
from kvshim.pki.clock import is_set
from kvshim.pki.decoding import DecodedCertificate, decode_file, is_ca
from kvshim.pki.operations import KeyAndCertificate
from raft.paths import exists, is_file, read_settings

FOLDER: Final = "pki"
_END: Final = "-----END CERTIFICATE-----\n"


class DamagedCertificate(PkiError):
    """A certificate's file can be read, but not decoded."""


@dataclass(frozen=True, slots=True)
class Pki:
    """The PKI files of one data directory. Methods raise `PkiError` for unusable files."""

    folder: Path

    @classmethod
    def of(cls, data_dir: Path) -> Pki:
        """The PKI files in a data directory."""
        return cls(data_dir / FOLDER)

    @property
    def node_file(self) -> Path:
        """Key and certificate chain, in the form that `ssl` loads."""
        return self.folder / "node.pem"

    @property
    def ca_file(self) -> Path:
        """The CA that signs peers' certificates, PEM."""
        return self.folder / "ca.crt"

    @property
    def ca_key_file(self) -> Path:
        """The CA's key, PEM."""
        return self.folder / "ca.key"

    @property
    def client_ca_file(self) -> Path:
        """The CA that signs clients' certificates, PEM. It may be written later than the others."""
        return self.folder / "client-ca.crt"

    @property
    def joining_key_file(self) -> Path:
        """The key of an unfinished join."""
        return self.folder / "joining.key"

    def exists(self) -> bool:
        """Does this node have a certificate of its cluster?"""
        return exists(self.node_file)

    def is_foreign(self) -> bool:
        """Is the folder another program's, or the operator's own? Its file names are common."""
        try:
            names = set(os.listdir(self.folder))
        except OSError:
            return False
        # A crash may have left the draft of the first file.
        if names <= {"ca.crt.tmp", "joining.key.tmp"} or self.joining_key_file.name in names:
            return False
        certificates = (self.ca_file, self.node_file, self.client_ca_file)
        if any(map(_names_kvshim, certificates)):
            return False
        # A power cut right after a copy leaves the names without their content.
        blank = {file.name for file in (*certificates, self.ca_key_file) if _is_blank(file)}
        return names != blank

    def _refuse_foreign(self) -> None:
        if self.is_foreign():
            raise PkiError(
                f"{self.folder} contains files that kvshim did not create, but kvshim needs this "
                "directory for the cluster's certificates: move it elsewhere, or choose another "
                "--data-dir"
            )

    def found(
        self,
        cluster_id: int,
        member_id: int,
        hosts: Iterable[str],
        now: float,
    ) -> None:
        """Create the CA and the first member's certificate of a cluster. Keeps existing files."""
        if self.exists():
            return
        self._refuse_foreign()
        kept = self.ca()
        (ca_key, ca_certificate), member = in_child(
            operations.found, kept, cluster_id, member_id, list(hosts), now
        )
        if kept is None:
            self._write(self.ca_file, ssl.DER_cert_to_PEM_cert(ca_certificate).encode())
            self._write(self.ca_key_file, ca_key)
        self._write_node(*member, ca_certificate)

    def check_ca(self) -> None:
        """Verify that `ca.crt` is the CA of this member's certificate.

        A missing file is recreated, from the copy in `node.pem`.
        """
        own = certificates_in(self.node_file)[-1]
        if not exists(self.ca_file):
            self._write(self.ca_file, ssl.DER_cert_to_PEM_cert(own).encode())
        elif self.ca_certificate() != own:
            raise PkiError(
                f"{self.ca_file} is not the CA that issued {self.node_file}: restore a matching "
                f"pair, or remove {self.ca_file.name} so that it is recreated"
            )

    def ca(self) -> KeyAndCertificate | None:
        """The CA's key and certificate, unchecked; None if this member does not hold its key."""
        try:
            pem = self.ca_key_file.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise _unreadable(self.ca_key_file, error) from None
        return pem, self.ca_certificate()

    def authority(self) -> CertificateAuthority | None:
        """The CA; None if this member does not hold its key."""
        ca = self.ca()
        return None if ca is None else CertificateAuthority(*ca)

    def client_authority(self) -> ClientAuthority | None:
        """The CA for clients; None if this member does not hold the key of the cluster's CA."""
        authority = self.authority()
        return None if authority is None else ClientAuthority(authority)

    def ca_certificate(self) -> bytes:
        """The CA's certificate, DER."""
        return certificate_in(self.ca_file)

    def ca_fingerprint(self) -> str:
        """SHA-256 of the CA's certificate, in hex."""
        return fingerprint(self.ca_certificate())

    def certificate(self) -> bytes:
        """This member's certificate, DER."""
        return certificate_in(self.node_file)

    def validity(self) -> Validity:
        """The validity period of this member's certificate."""
        return _checked(self.node_file, lambda found: found.validity)

    def ca_validity(self) -> Validity:
        """The validity period of the CA's certificate."""
        return _checked(self.ca_file, lambda found: found.validity)

    def disproves(self, now: float) -> bool:
        """Do the certificates show that this time is wrong? Then it must not replace them."""
        if now < self.ca_validity().not_before:
            return True
        return not is_set(now) and is_set(self.validity().not_before)

    def owner(self) -> tuple[int, int]:
        """The ids of the cluster and the member in this member's certificate."""
        return _checked(self.node_file, DecodedCertificate.owner)

    def hosts(self) -> frozenset[str]:
        """The hosts in this member's certificate."""
        return _checked(self.node_file, DecodedCertificate.hosts)

    def node(self) -> CertificateInfo:
        """The content of this member's certificate."""
        return inspect(self.certificate())

    def node_key(self) -> PrivateKey:
        """This member's key."""
        return load_key(_read(self.node_file))

    def joining_key(self) -> PrivateKey:
        """The key to join with. It stays the same until the join is done, even after a crash."""
        if not exists(self.joining_key_file):
            self._refuse_foreign()
            self._write(self.joining_key_file, key_pem(new_key()))
        return load_key(_read(self.joining_key_file))

    def keep_certificate(self, key: bytes, certificate: bytes, ca_certificate: bytes) -> None:
        """Store a certificate (DER) for the key (PEM), and use it. This makes the node a member."""
        in_child(operations.check_issued, (key, certificate), ca_certificate)
        self._write_node(key, certificate, ca_certificate)

    def _write_node(self, key: bytes, certificate: bytes, ca_certificate: bytes) -> None:
        ca_pem = ssl.DER_cert_to_PEM_cert(ca_certificate)
        if not exists(self.ca_file):
            self._write(self.ca_file, ca_pem.encode())
        elif self.ca_certificate() != ca_certificate:
            raise PkiError("the certificate and this data directory belong to different clusters")
        chain = ssl.DER_cert_to_PEM_cert(certificate) + ca_pem
        self._write(self.node_file, key + chain.encode())
        with suppress(FileNotFoundError):
            self.joining_key_file.unlink()

    def keep_ca_key(self, pem: bytes) -> None:
        """Store the CA's key on a member that becomes a voter."""
        in_child(operations.check_ca, (pem, self.ca_certificate()))
        self._write(self.ca_key_file, pem)

    def derive_client_ca(self) -> None:
        """Store the CA for clients, if this member holds the key of the cluster's CA."""
        if not exists(self.client_ca_file) and (ca := self.ca()) is not None:
            self.keep_client_ca(in_child(operations.client_ca, ca))

    def keep_client_ca(self, certificate: bytes) -> None:
        """Store a CA (DER) whose certificates admit clients."""
        if not is_ca(certificate):
            raise PkiError("a member sent a client CA certificate that is not a CA certificate")
        self._write(self.client_ca_file, ssl.DER_cert_to_PEM_cert(certificate).encode())

    def _write(self, path: Path, data: bytes) -> None:
        with os_errors_as(PkiError, f"cannot write {path}"):
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_atomically(path, data)


def _names_kvshim(file: Path) -> bool:
    """Is the certificate's issuer one of kvshim's CAs? Does not load `cryptography`."""
    try:
        return b"kvshim " in certificate_in(file)
    except PkiError:
        return False


def _is_blank(file: Path) -> bool:
    try:
        return is_file(file) and not any(file.read_bytes())
    except OSError:
        return False


def _checked[T](file: Path, read: Callable[[DecodedCertificate], T]) -> T:
    """What `read` finds in a certificate's file. Raises `PkiError` with the file's name."""
    try:
        return read(decode_file(file))
    except OSError as error:
        raise _unreadable(file, error) from None
    except PkiError as error:
        raise DamagedCertificate(f"{file} is damaged: {error}") from None


def certificate_in(path: Path) -> bytes:
    """The first certificate of a PEM file, DER. Raises `PkiError`."""
    return certificates_in(path)[0]


def certificates_in(path: Path) -> list[bytes]:
    """The certificates of a PEM file, DER, in order; at least one."""
    text = _read(path).decode("ascii", "replace")
    found = []
    for block in text.split("-----BEGIN CERTIFICATE-----")[1:]:
        pem = f"-----BEGIN CERTIFICATE-----{block.partition(_END)[0]}{_END}"
        try:
            found.append(ssl.PEM_cert_to_DER_cert(pem))
        except ValueError:
            raise PkiError(f"{path} is damaged: it contains no readable certificate") from None
    if not found:
        raise PkiError(f"{path} is damaged: it contains no certificate")
    return found


def _read(path: Path) -> bytes:
    try:
        return read_settings(path)
    except OSError as error:
        raise _unreadable(path, error) from None


def _unreadable(path: Path, error: OSError) -> PkiError:
    return PkiError(f"cannot read {path}: {error.strerror or error}")
