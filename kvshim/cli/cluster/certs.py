"""`kvshim certs`: shows the cluster's certificates on this node and their expiry.

The command reads only files, so the node need not run. Its subcommands are in `client_cert` and
`install_cert`.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import click

from kvshim.base.json_values import HEX, to_json
from kvshim.base.text import table, utc
from kvshim.cli.admin_options import data_dir_option, data_dir_to_read, output_option, run_command
from kvshim.cli.cluster.missing_certs import why_none
from kvshim.cli.output import say, say_json
from kvshim.machine.facts.api_server_certificate import api_server_certificates
from kvshim.pki.certificates import CertificateInfo, PkiError, inspect
from kvshim.pki.files import Pki, certificate_in
from raft.paths import exists


@dataclass(frozen=True, slots=True)
class _Certificate:
    kind: str
    file: str
    subject: str
    hosts: Sequence[str]
    member_id: Annotated[int, HEX]
    not_before: str
    not_after: str
    sha256: str


@dataclass(frozen=True, slots=True)
class _Report:
    """The output of `-o json`."""

    certificates: Sequence[_Certificate]
    holds_ca_key: bool


def run(arguments: Sequence[str]) -> int:
    if arguments[:1] == ["client"]:
        from kvshim.cli.cluster import client_cert

        return client_cert.run(arguments[1:])
    if arguments[:1] == ["install"]:
        from kvshim.cli.cluster import install_cert

        return install_cert.run(arguments[1:])
    return run_command(_certs, arguments)


@click.command("certs")
@data_dir_option
@output_option
def _certs(data_dir: Path, output: str) -> None:
    """Show this node's certificates from the cluster's own CA, and when they expire."""
    data_dir = data_dir_to_read(data_dir)
    pki = Pki.of(data_dir)
    if not pki.exists():
        raise PkiError(why_none(data_dir))
    found = [
        ("node", pki.node_file, pki.node()),
        ("CA", pki.ca_file, inspect(pki.ca_certificate())),
    ]
    if exists(pki.client_ca_file):
        clients = inspect(certificate_in(pki.client_ca_file))
        found.append(("CA for clients", pki.client_ca_file, clients))
    of_api_server = [("API server", *each) for each in api_server_certificates(data_dir)]
    found += of_api_server
    holds_key = pki.authority() is not None
    if output == "json":
        rows = [_report(kind, path, info) for kind, path, info in found]
        say_json(to_json(_Report(rows, holds_key)))
        return
    say(*_table(found))
    say(
        "This node holds the CA's key: it can admit nodes and renew certificates."
        if holds_key
        else "This node does not hold the CA's key; only voters do."
    )
    if of_api_server:
        say(
            "Nothing renews the API server's certificate automatically: see"
            " docs/kubernetes.md#renew-the-client-certificate."
        )


def _report(kind: str, path: Path, info: CertificateInfo) -> _Certificate:
    return _Certificate(
        kind=kind,
        file=str(path),
        subject=info.subject,
        hosts=tuple(info.hosts),
        member_id=info.member_id or 0,
        not_before=utc(info.not_before),
        not_after=utc(info.not_after),
        sha256=info.fingerprint,
    )


def _table(found: Sequence[tuple[str, Path, CertificateInfo]]) -> list[str]:
    rows = [("CERTIFICATE", "SUBJECT", "EXPIRES", "LEFT", "FILE")]
    for kind, path, info in found:
        rows.append((kind, info.subject, utc(info.not_after), _left(info), str(path)))
    return table(rows)


def _left(info: CertificateInfo) -> str:
    now = time.time()
    days = int((info.not_after - now) // 86_400)
    if info.not_after <= now:
        return "expired"
    if now < info.not_before:
        return "not valid yet"
    return f"{days} days" + (", renewal due" if not info.is_ca and info.renewal_due(now) else "")
