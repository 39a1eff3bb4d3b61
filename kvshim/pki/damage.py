"""Finds damage in a member's keys and certificates, and what can replace them. Any thread; blocks.

Each start looks for damage, so that needs no child process.
"""

import os
import ssl
from contextlib import suppress
from pathlib import Path

from kvshim.pki import operations
from kvshim.pki.certificates import PkiError
from kvshim.pki.child import in_child
from kvshim.pki.decoding import is_ca
from kvshim.pki.files import Pki, certificate_in, certificates_in
from kvshim.pki.tls_contexts import PeerContexts


def identity_works(pki: Pki) -> bool:
    """Would a peer accept `node.pem`, and is `ca.crt` its CA? Dates are not checked."""
    try:
        _shake_hands(PeerContexts(pki))
        return certificates_in(pki.node_file)[-1] == pki.ca_certificate()
    except PkiError, ssl.SSLError:
        return False


def damaged_ca_files(pki: Pki) -> list[Path]:
    """Which of `ca.key` and `client-ca.crt` exist and are unusable? `ca.crt` must be intact."""
    usable = set()
    with suppress(OSError):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pki.ca_file, pki.ca_key_file, password=b"")
        usable.add(pki.ca_key_file)
    with suppress(PkiError):
        if is_ca(certificate_in(pki.client_ca_file)):
            usable.add(pki.client_ca_file)
    files = (pki.ca_key_file, pki.client_ca_file)
    return [file for file in files if file not in usable and os.access(file, os.R_OK)]


def restored_identity(
    pki: Pki, owner: tuple[int, int], hosts: list[str], now: float
) -> dict[Path, bytes]:
    """New contents for those of `ca.crt` and `node.pem` that need them. Raises `PkiError`."""
    files = (pki.ca_file, pki.node_file)
    certificates: list[bytes] = []
    for file in files:
        with suppress(PkiError):
            certificates += certificates_in(file)
    keys = _content(pki.node_file), _content(pki.ca_key_file)
    (key, own), ca = in_child(operations.restore_identity, certificates, keys, owner, hosts, now)
    own_pem, ca_pem = (ssl.DER_cert_to_PEM_cert(each).encode() for each in (own, ca))
    contents = zip(files, (ca_pem, key + own_pem + ca_pem), strict=True)
    return {file: content for file, content in contents if content != _content(file)}


def _content(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except PermissionError as error:  # the file may be intact
        raise PkiError(f"cannot read {file}: {error.strerror}") from None
    except OSError:
        return b""


def _shake_hands(contexts: PeerContexts) -> None:
    """Connect the contexts in memory, which is the only way to make `ssl` verify a signature."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = contexts.client.wrap_bio(down, up)
    server = contexts.server.wrap_bio(up, down, server_side=True)
    for side in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
