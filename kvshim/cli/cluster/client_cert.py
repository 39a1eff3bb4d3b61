"""`kvshim certs client --into DIR`: issues a client certificate, and prints the flags to use it.

The command runs on a voter and reads its files, so the node need not run. A running node adds the
addresses on which clients reach the members.
"""

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_change
from kvshim.cli.cluster.missing_certs import why_none
from kvshim.cli.output import say
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.kubernetes.advice import unread_folder_lines
from kvshim.machine.kubernetes.kubeadm import kubeadm_settings
from kvshim.pki.certificates import PkiError, inspect
from kvshim.pki.client_ca import CLIENT_VALIDITY, ClientAuthority
from kvshim.pki.client_files import API_SERVER, issue_into
from kvshim.pki.client_paths import FILE_NAMES
from kvshim.pki.clock import is_set
from kvshim.pki.files import Pki

_PLACEHOLDER_URL: Final = "https://HOST:2379"
_DAYS_MAX: Final = 20 * 365
_ASK_SECONDS_MAX: Final = 5.0


@click_command("certs client")
@click.option(
    "--into",
    "folder",
    type=FilePath(),
    metavar="DIR",
    required=True,
    help="Directory to write the files to.",
)
@click.option(
    "--name",
    metavar="NAME",
    default=API_SERVER,
    show_default=True,
    help="Common name of the certificate; with authentication enabled, the user name.",
)
@click.option(
    "--days",
    type=click.IntRange(1, _DAYS_MAX),
    default=CLIENT_VALIDITY.days,
    show_default=True,
    help="Validity in days.",
)
@data_dir_option
def run(folder: Path, name: str, days: int, data_dir: Path) -> None:
    """Issue a certificate for a client of nodes that run with --client-tls. Run this on a voter.

    Writes ca.crt, client.crt and client.key, and prints the settings for an API server. Run it
    again to renew the certificate; the files keep their owners.
    """
    pki = Pki.of(data_dir_to_change(data_dir))
    authority = _authority(pki, data_dir)
    folder = folder.absolute()
    certificate = issue_into(folder, pki, authority, name, days)
    until = time.strftime("%Y-%m-%d", time.gmtime(inspect(certificate).not_after))
    say(f"Issued a certificate for {name}, valid until {until}.", "")
    if not is_set(time.time()):
        say("Warning: this machine's clock is not set. Set it, and run this command again.", "")
    servers = _servers(data_dir)
    say(*_settings(folder, servers or [_PLACEHOLDER_URL]))
    if not servers:
        say("", "Replace HOST with a node that has --client-tls and an https:// client URL.")
    if name == API_SERVER:
        for line in unread_folder_lines(data_dir, folder):
            say(line, file=sys.stderr)


def _authority(pki: Pki, data_dir: Path) -> ClientAuthority:
    if not pki.exists():
        raise PkiError(why_none(data_dir))
    authority = pki.client_authority()
    if authority is None:
        raise PkiError(
            "this node does not hold the CA's key: run this command on a node that `kvshim status`"
            " lists as voter or leader"
        )
    return authority


def _servers(data_dir: Path) -> list[str]:
    """The members' client addresses with TLS; empty if no local node runs."""
    try:
        members = (
            node_at(data_dir, _ASK_SECONDS_MAX)
            .call(STATUS, StatusRequest(reuses_check=True))
            .view.members
        )
    except KvshimError:
        return []
    urls = [url for member in members for url in member.client_urls]
    return [url for url in dict.fromkeys(urls) if url.startswith("https:")]


def _settings(folder: Path, servers: Sequence[str]) -> list[str]:
    ca, certificate, key = (folder / name for name in FILE_NAMES)
    return [
        "kube-apiserver:",
        f"  --etcd-servers={shell(','.join(servers))}",
        f"  --etcd-cafile={shell(ca)}",
        f"  --etcd-certfile={shell(certificate)}",
        f"  --etcd-keyfile={shell(key)}",
        "",
        "kubeadm, in its ClusterConfiguration:",
        *kubeadm_settings(folder, servers),
    ]
