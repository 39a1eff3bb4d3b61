"""The API server that a distribution runs beside kvshim's service, and its client certificate."""

import time
from dataclasses import astuple, dataclass

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.machine.kubernetes.distribution import DistributionSettings
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.kubernetes.steps import MigrationError
from kvshim.pki.certificates import PkiError, inspect, is_issued_by_kvshim, load_key
from kvshim.pki.client_files import copy_over
from kvshim.pki.client_paths import ClientFiles
from kvshim.pki.files import Pki, certificate_in, certificates_in
from raft.paths import is_file, read_settings


@dataclass(frozen=True, slots=True)
class ApiServerCertificate:
    """The files from `kvshim certs client` with which an API server connects to `url`."""

    url: str
    files: ClientFiles

    @classmethod
    def of(cls, found: DistributionSettings) -> ApiServerCertificate:
        """Raises `KvshimError` if the API server has other files, which may have other uses."""
        if found.etcd is None:
            raise MigrationError(f"{found.name} {found.own_store}: see {found.page}")
        endpoint = StoreEndpoint.of(*astuple(found.etcd))
        login = endpoint.credentials
        if not (login.ca_file and login.cert_file and login.key_file):
            raise MigrationError(f"{found.name} uses no client certificate: see {found.page}")
        files = ClientFiles(login.ca_file, login.cert_file, login.key_file)
        for path in files:
            if not path.is_absolute() or not is_file(path):
                raise MigrationError(
                    f"cannot find {path}, which {found.name} reads: create it as {found.page} says"
                )
        for path in (files.ca, files.certificate):
            if not all(map(is_issued_by_kvshim, certificates_in(path))):
                raise MigrationError(
                    f"{found.name} reads {path}, which kvshim did not issue: renew it with the"
                    " program that did"
                )
        return cls(endpoint.url, files)

    def replace(self, new: ClientFiles) -> None:
        """Try the new files first: they may be of another cluster. Raises `KvshimError`."""
        try:
            _check_as_issued(new)
        except PkiError as error:
            raise MigrationError(
                f"nothing was changed: {error}; pass a directory as `kvshim certs client` wrote it"
            ) from None
        try:
            StoreEndpoint.of(self.url, *new).get("/registry/health")
        except KvshimError as error:
            raise MigrationError(
                f"nothing was changed, because a read with the new certificate failed: {error};"
                " check `kvshim status`, and that the certificate is from this cluster"
            ) from None
        copy_over(new, self.files)


def is_outdated(files: ClientFiles, pki: Pki) -> bool:
    """Whether it has expired, or is from another CA than this member's. Raises `PkiError`."""
    has_expired = inspect(certificate_in(files.certificate)).not_after < time.time()
    return has_expired or pki.ca_certificate() not in certificates_in(files.ca)


def _check_as_issued(files: ClientFiles) -> None:
    """Raise `PkiError` for files that pass a read, but stop the API server or the next renewal."""
    for path in (files.ca, files.certificate):
        if not all(map(is_issued_by_kvshim, certificates_in(path))):
            raise PkiError(f"{path} has a certificate that kvshim did not issue")
    with os_errors_as(PkiError, f"cannot read {files.key}"):
        key = read_settings(files.key)
    try:
        load_key(key)
    except PkiError:
        raise PkiError(f"{files.key} is encrypted, damaged or not from kvshim") from None
