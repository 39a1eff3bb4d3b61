"""Finds the certificate with which this machine's API server reaches the service's node."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.config.service_variables import is_service_data_dir, service_setting
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.distribution import UsedStore
from kvshim.pki.certificates import CertificateInfo, inspect
from kvshim.pki.client_paths import ClientFiles
from kvshim.pki.files import certificate_in


def api_server_certificates(data_dir: Path) -> Iterator[tuple[Path, CertificateInfo]]:
    """The one that the distribution's settings name, or else that of `kvshim setup`."""
    if not is_service_data_dir(data_dir):
        return
    for kind, settings in distributions.DISTRIBUTIONS.items():
        with suppress(KvshimError, OSError):  # what cannot be read is unknown
            is_set_up = kind.value == service_setting("setup-for")
            if is_set_up or settings.is_installed_in(distributions.ROOT):
                found = distributions.read(kind)
                path = ClientFiles.in_folder(found.certificates).certificate
                if found.etcd is not None and found.store is UsedStore.KVSHIM:
                    path = Path(found.etcd.cert_file)
                yield path, inspect(certificate_in(path))
