"""Gives the API server on this machine a client certificate, unless its present one is good."""

import ssl
import time
from collections.abc import Sequence
from pathlib import Path

from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.machine.kubernetes.api_server import is_outdated
from kvshim.machine.setup.fetching import fetch
from kvshim.pki import operations
from kvshim.pki.certificates import PkiError, inspect, is_issued_by_kvshim
from kvshim.pki.client_files import API_SERVER, write_files
from kvshim.pki.client_paths import ClientFiles
from kvshim.pki.files import Pki, certificate_in, certificates_in
from raft.paths import exists


def needs_certificate(files: ClientFiles, data_dir: Path) -> bool:
    """Is it missing, expired, of another CA, or half written?

    Raises `PkiError` for files that kvshim did not issue, which may have other uses.
    """
    for path in filter(exists, (files.ca, files.certificate)):
        if not all(map(is_issued_by_kvshim, certificates_in(path))):
            raise PkiError(
                f"kvshim did not issue {path}: move it aside, and run this command again"
            )
    pki = Pki.of(data_dir)
    if not all(map(exists, files)) or not pki.exists() or is_outdated(files, pki):
        return True
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(files.certificate, files.key, "")
    except ssl.SSLError:
        return True
    return False


def issue(files: ClientFiles, data_dir: Path, voters: Sequence[str]) -> None:
    """Write a new certificate and key for the API server.

    Without the CA's key, one of the `voters` (their peer URLs) signs. Raises `KvshimError`.
    """
    pki, name = Pki.of(data_dir), API_SERVER
    if exists(files.certificate):  # with authentication, that is a user's name
        name = inspect(certificate_in(files.certificate)).subject
    key, csr = operations.new_request()
    if (ca := pki.ca()) is not None:
        certificate = operations.issue_client(ca, csr, name, time.time())
    else:
        certificate = bytes.fromhex(
            fetch(data_dir, voters, SetupRequest(csr.hex(), name)).certificate
        )
    write_files(files, pki.ca_certificate(), certificate, key)
