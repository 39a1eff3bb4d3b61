"""The system's certificate authorities, which a bundled OpenSSL does not find by itself."""

import os
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft.paths import exists

BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Arch
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Red Hat, Fedora
    "/etc/pki/tls/certs/ca-bundle.crt",  # Amazon Linux, Photon
    "/etc/ssl/ca-bundle.pem",  # SUSE
    "/etc/ssl/cert.pem",  # Alpine, macOS
)

FOLDER: Final = "/etc/ssl/certs"
"""Single certificates, named by their hashes."""


def system_bundle() -> str | None:
    """The file that `SSL_CERT_FILE` names, or else the system's. None if there is none."""
    if chosen := os.environ.get("SSL_CERT_FILE"):
        return chosen
    known = (ssl.get_default_verify_paths().cafile, *BUNDLES)
    return next((file for file in known if file and exists(Path(file))), None)


def system_folder() -> str:
    """The folders that `SSL_CERT_DIR` names, or else the system's."""
    return os.environ.get("SSL_CERT_DIR") or ssl.get_default_verify_paths().capath or FOLDER


def trust_system(context: ssl.SSLContext) -> None:
    """Use this in place of `load_default_certs`. Like it, this ignores an unreadable bundle."""
    context.load_verify_locations(capath=system_folder())
    if bundle := system_bundle():
        with suppress(OSError):
            context.load_verify_locations(cafile=bundle)
