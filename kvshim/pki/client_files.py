"""The folder with a client's certificate, its key, and the cluster's CA."""

import os
import ssl
import stat
import time
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Final

from kvshim.base.errors import os_errors_as
from kvshim.base.files import create_private, rename_durably
from kvshim.pki.certificates import PkiError, key_pem, new_key
from kvshim.pki.client_ca import ClientAuthority
from kvshim.pki.client_paths import FILE_NAMES, ClientFiles
from kvshim.pki.files import Pki, certificate_in
from raft.fsync import sync_file
from raft.paths import exists

API_SERVER: Final = "kube-apiserver"
"""The default name in a client's certificate."""

_KEY_MODE_MAX: Final = 0o660


def issue_into(folder: Path, pki: Pki, authority: ClientAuthority, name: str, days: int) -> bytes:
    """Write `FILE_NAMES`, and return the new certificate (DER). Raises `PkiError`."""
    _check_folder(folder, pki)
    key = new_key()
    certificate = authority.issue(
        key.public_key(), name, time.time(), validity=timedelta(days=days)
    )
    write_files(ClientFiles.in_folder(folder), pki.ca_certificate(), certificate, key_pem(key))
    return certificate


def write_files(files: ClientFiles, ca: bytes, certificate: bytes, key: bytes) -> None:
    """Write two certificates (DER) and a key (PEM). Raises `PkiError`."""
    if not exists(files.ca) or certificate_in(files.ca) != ca:
        # It is written first: a later run recognizes the folder by it.
        _write(files.ca, ssl.DER_cert_to_PEM_cert(ca).encode())
    _write(files.key, key, _KEY_MODE_MAX)
    _write(files.certificate, ssl.DER_cert_to_PEM_cert(certificate).encode())


def copy_over(new: ClientFiles, old: ClientFiles) -> None:
    """Replace a client's files. Raises `PkiError`."""
    if len(set(old)) < len(old):
        raise PkiError(
            f"cannot replace {old.certificate}: CA, certificate and key need a file each"
        )
    with os_errors_as(PkiError, f"cannot read {new.key.parent}"):
        ca, certificate, key = (path.read_bytes() for path in new)
    _write(old.ca, ca)
    _write(old.key, key, _KEY_MODE_MAX)
    _write(old.certificate, certificate)


def _check_folder(folder: Path, pki: Pki) -> None:
    """Raise `PkiError` if the folder holds foreign files, such as Kubernetes' own ca.crt."""
    taken = next((folder / name for name in FILE_NAMES if exists(folder / name)), None)
    if taken is None:
        return
    with suppress(PkiError):
        if certificate_in(ClientFiles.in_folder(folder).ca) == pki.ca_certificate():
            return
    raise PkiError(
        f"{taken} already exists and does not belong to this cluster: pass another directory in"
        " --into"
    )


def _write(path: Path, data: bytes, mode_max: int = 0o664) -> None:
    """A new file is private. A replaced one keeps its readers: k0s's API server is not root."""
    draft = path.with_name(f"{path.name}.tmp")
    with os_errors_as(PkiError, f"cannot write {path}"):
        path.parent.mkdir(parents=True, exist_ok=True)
        with create_private(draft) as file:
            with suppress(FileNotFoundError, PermissionError):  # only root gives files away
                _copy_access(path.stat(), file.fileno(), mode_max)
            file.write(data)
            file.flush()
            sync_file(file.fileno())
        rename_durably(draft, path)


def _copy_access(old: os.stat_result, fd: int, mode_max: int) -> None:
    """Changes only what differs, since file systems without owners and modes refuse the calls."""
    new = os.fstat(fd)
    if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
        os.fchown(fd, old.st_uid, old.st_gid)
    if old.st_mode != new.st_mode:
        os.fchmod(fd, stat.S_IMODE(old.st_mode) & mode_max)
