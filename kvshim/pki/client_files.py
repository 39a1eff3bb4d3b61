"""The folder with a client's certificate, its key, and the cluster's CA."""

from __future__ import annotations

import ssl
import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.files import write_atomically
from kvshim.pki.certificates import PkiError, key_pem, new_key
from kvshim.pki.client_ca import ClientAuthority
from kvshim.pki.files import Pki, certificate_in

_CA: Final = "ca.crt"
_CERTIFICATE: Final = "client.crt"
_KEY: Final = "client.key"
FILE_NAMES: Final = (_CA, _CERTIFICATE, _KEY)


def issue_into(folder: Path, pki: Pki, authority: ClientAuthority, name: str, days: int) -> bytes:
    """Write `FILE_NAMES`, and return the new certificate (DER). Raises `PkiError`."""
    _check_folder(folder, pki)
    key = new_key()
    certificate = authority.issue(
        key.public_key(), name, time.time(), validity=timedelta(days=days)
    )
    if not (folder / _CA).exists():  # written first: a later run recognizes the folder by it
        _write(folder / _CA, ssl.DER_cert_to_PEM_cert(pki.ca_certificate()).encode())
    _write(folder / _KEY, key_pem(key))
    _write(folder / _CERTIFICATE, ssl.DER_cert_to_PEM_cert(certificate).encode())
    return certificate


def _check_folder(folder: Path, pki: Pki) -> None:
    """Raise `PkiError` if the folder holds foreign files, such as Kubernetes' own ca.crt."""
    taken = next((folder / name for name in FILE_NAMES if (folder / name).exists()), None)
    if taken is None:
        return
    with suppress(PkiError):
        if certificate_in(folder / _CA) == pki.ca_certificate():
            return
    raise PkiError(
        f"{taken} already exists and does not belong to this cluster: pass another directory in"
        " --into"
    )


def _write(path: Path, data: bytes) -> None:
    with os_errors_as(PkiError, f"cannot write {path}"):
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, data)
