"""Creates the certificates that no CA signs. Pure; each function returns PEM key and DER."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from kvshim.pki.certificates import general_name, key_pem, new_key
from kvshim.pki.crypto import oid, serialization, x509
from kvshim.pki.issuing import CLOCK_SKEW, EARLIEST, LATEST, draft, sign, subject


def for_hosts(hosts: Sequence[str], validity_years: int) -> tuple[bytes, bytes]:
    """A server's pair, in the form of etcd's `--auto-tls`. Raises `PkiError`."""
    key, now = new_key(), datetime.now(UTC)
    name = x509.Name([x509.NameAttribute(oid.NameOID.ORGANIZATION_NAME, "kvshim")])
    builder = (
        draft(
            key.public_key(),
            name,
            name,
            now - CLOCK_SKEW,
            now + timedelta(days=365 * validity_years),
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([oid.ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(_names(hosts)), critical=False)
    )
    pem = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    return pem, sign(builder, key)


def for_front_end(member_id: int) -> tuple[bytes, bytes]:
    """A pair that is valid while its row is in the database, whatever the clocks say."""
    key, name = new_key(), subject(f"{member_id:016x}")
    return key_pem(key), sign(draft(key.public_key(), name, name, EARLIEST, LATEST), key)


def _names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    return [general_name(host or "localhost") for host in dict.fromkeys(hosts or [""])]
