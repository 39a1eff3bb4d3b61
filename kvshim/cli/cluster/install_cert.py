"""`kvshim certs install`: renews the client certificate of this machine's K3s, k0s or MicroK8s."""

from pathlib import Path

import click

from kvshim.base.text import utc
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_change
from kvshim.cli.cluster.missing_certs import why_none
from kvshim.cli.distribution_option import distribution_option, installed_distribution
from kvshim.cli.output import say
from kvshim.inspection.scratch import scratch_dir
from kvshim.pki.certificates import PkiError, inspect
from kvshim.pki.client_ca import CLIENT_VALIDITY
from kvshim.pki.client_files import issue_into
from kvshim.pki.client_paths import ClientFiles
from kvshim.pki.files import Pki, certificate_in


@click_command("certs install")
@click.option(
    "--from",
    "folder",
    type=FilePath(),
    metavar="DIR",
    help="Directory that `kvshim certs client` wrote on a voter. Default: issue one here.",
)
@data_dir_option
@distribution_option
def run(folder: Path | None, data_dir: Path, distribution: str | None) -> None:
    """Give this machine's K3s, k0s or MicroK8s a new client certificate.

    Run this as root on every control plane node, to renew the certificate or after a restore. It
    tries the new files on the running cluster, and replaces those that the API server reads. They
    keep their owners.
    """
    from kvshim.machine.kubernetes.api_server import ApiServerCertificate

    found = installed_distribution(distribution)
    used = ApiServerCertificate.of(found)
    with scratch_dir() as scratch:
        if folder is None:
            name = inspect(certificate_in(used.files.certificate)).subject
            _issue(scratch, data_dir_to_change(data_dir), name)
        used.replace(ClientFiles.in_folder(folder or scratch))
    new = inspect(certificate_in(used.files.certificate))
    say(f"Installed a certificate for {new.subject}, valid until {utc(new.not_after)}:")
    say(*(f"  {path}" for path in used.files))
    say(f"Restart {found.name}, on one machine at a time:", f"  systemctl restart {found.unit}")


def _issue(folder: Path, data_dir: Path, name: str) -> None:
    pki = Pki.of(data_dir)
    if not pki.exists():
        raise PkiError(why_none(data_dir))
    if (authority := pki.client_authority()) is None:
        raise PkiError(
            "only voters can issue certificates: run `kvshim certs client --into DIR` on a voter,"
            " copy DIR to this machine, and run `kvshim certs install --from DIR`"
        )
    issue_into(folder, pki, authority, name, CLIENT_VALIDITY.days)
