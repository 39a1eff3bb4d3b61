"""Issues certificates with `openssl x509`, which makes all that people's recipes make."""

import itertools
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

OPENSSL = ("env", "SSL_CERT_FILE=/dev/null", "openssl")
"""Loading the system's CAs would take most of its time."""
DAY = timedelta(days=1)
KEYS = {
    "RSA 1024": lambda: rsa.generate_private_key(65537, 1024),
    "RSA 2048": lambda: rsa.generate_private_key(65537, 2048),
    "RSA 3072": lambda: rsa.generate_private_key(65537, 3072),
    "P-256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "P-384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "P-521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
}
LEAF = {
    "basicConstraints": "critical,CA:FALSE",
    "keyUsage": "critical,digitalSignature,keyEncipherment",
    "extendedKeyUsage": "serverAuth,clientAuth",
    "subjectAltName": "DNS:localhost,IP:127.0.0.1",
}
BARE = dict.fromkeys(LEAF)
CA = BARE | {"basicConstraints": "critical,CA:TRUE", "keyUsage": "critical,keyCertSign,cRLSign"}
NO_KEY_IDS = {"subjectKeyIdentifier": "none", "authorityKeyIdentifier": "none"}


@dataclass(frozen=True)
class Pair:
    """The files of a certificate and its key."""

    cert: Path
    key: Path
    issuer: Pair | None

    def read(self):
        return x509.load_pem_x509_certificate(self.cert.read_bytes())

    def private_key(self):
        return load_pem_private_key(self.key.read_bytes(), None)


class Workshop:
    """Writes numbered files into a directory."""

    def __init__(self, directory):
        self._names = (directory / str(number) for number in itertools.count())

    def write(self, data):
        (file := next(self._names)).touch(0o600)
        file.write_bytes(data)
        return file

    def bundle(self, *pairs):
        return self.write(b"".join(pair.cert.read_bytes() for pair in pairs))

    def ca(self, issuer=None, **changes):
        return self.leaf(issuer, **(CA | changes))

    def leaf(self, issuer, *, name="", key="P-256", options=(), days=None, **changes):
        """`key` is a type, or a pair to share it with. `changes` are extensions; None omits one."""
        private = KEYS[key]() if isinstance(key, str) else key.private_key()
        key_text = private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        pair = Pair(next(self._names), self.write(key_text), issuer)
        subject = x509.Name(
            [x509.NameAttribute(x509.OID_COMMON_NAME, name or f"n{pair.cert.name}")]
        )
        digest = None if key == "Ed25519" else SHA256()
        request = x509.CertificateSigningRequestBuilder(subject).sign(private, digest)
        command = [*OPENSSL, "x509", "-req", "-days", "365", "-out", pair.cert, *options]
        command += ["-CA", issuer.cert, "-CAkey", issuer.key] if issuer else ["-key", pair.key]
        if text := "".join(
            f"{kind}={value}\n" for kind, value in (LEAF | changes).items() if value
        ):
            command += ["-extfile", self.write(text.encode())]
        text = request.public_bytes(Encoding.PEM)
        done = subprocess.run(command, input=text, capture_output=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        if days:
            _set_dates(pair, *(datetime.now(UTC) + each * DAY for each in days))
        return pair


def _set_dates(pair, begin, end):
    """OpenSSL 3.0 has no option for that."""
    old = pair.read()
    new = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, begin, end, [*old.extensions]
    ).sign((pair.issuer or pair).private_key(), SHA256())
    pair.cert.write_bytes(new.public_bytes(Encoding.PEM))


def revocation_list(issuer, revoked, encoding):
    now = datetime.now(UTC)
    builder = x509.CertificateRevocationListBuilder(issuer.read().subject, now, now + DAY)
    for pair in revoked:
        entry = x509.RevokedCertificateBuilder(pair.read().serial_number, now)
        builder = builder.add_revoked_certificate(entry.build())
    return builder.sign(issuer.private_key(), SHA256()).public_bytes(encoding)
