"""The self-signed certificates of `--auto-tls`: made once, then reused.

They protect against eavesdropping, not against an impostor: clients cannot verify them. The files
are where etcd puts them, `<data-dir>/fixtures/client`, readable by their owner only.
"""

import ssl
from collections.abc import Sequence
from pathlib import Path

from kvshim.base.errors import StartupError, os_errors_as
from kvshim.base.files import rename_unsynced, write_draft
from kvshim.pki import operations
from kvshim.pki.child import in_child
from raft.paths import exists


def ensure_self_signed(
    directory: Path, hosts: Sequence[str], validity_years: int
) -> tuple[Path, Path]:
    """Paths of certificate and key, which are made if one is missing. Never replaces a pair."""
    cert_file, key_file = directory / "cert.pem", directory / "key.pem"
    if exists(cert_file) and exists(key_file):
        return cert_file, key_file
    if validity_years < 1:
        raise StartupError("--self-signed-cert-validity must be at least 1 year")
    key, certificate = in_child(operations.auto_tls_pair, list(hosts), validity_years)
    with os_errors_as(StartupError, f"cannot save the self-signed certificate in {directory}"):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        _write_private(key_file, key)
        _write_private(cert_file, ssl.DER_cert_to_PEM_cert(certificate).encode())
    return cert_file, key_file


def _write_private(path: Path, data: bytes) -> None:
    """Write by renaming, so that a crash leaves no partial file that would look like a pair."""
    draft = path.with_suffix(".tmp")
    write_draft(draft, data)
    rename_unsynced(draft, path)
