"""The TLS options of the client listeners, made from the flags. Runs at start."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from kvshim.base.errors import StartupError
from kvshim.config.model import ClientTls
from kvshim.config.url import Url
from kvshim.logs import LogEvent, Logger
from kvshim.pki.files import Pki
from kvshim.pki.served import ServedCertificates
from kvshim.serving.transport.tls.options import TlsOptions, expiry_warning, load_key_pair
from kvshim.serving.transport.tls.self_signed import ensure_self_signed

FIXTURES = Path("fixtures") / "client"
"""Where `--auto-tls` keeps its pair, below the data directory, as in etcd."""


def resolve_client_tls(
    flags: ClientTls,
    data_dir: Path,
    urls: Sequence[Url],
    log: Logger,
    served: ServedCertificates | None = None,
) -> TlsOptions | None:
    """Check every file, and make the self-signed pair if asked to; None without any certificate."""
    if not flags.available:
        return None
    cert_file, key_file, ca_file = flags.cert_file, flags.key_file, flags.trusted_ca_file
    if flags.uses_cluster_ca:
        pki = _own_certificates(data_dir)
        cert_file, key_file, ca_file = pki.node_file, pki.node_file, pki.client_ca_file
    if cert_file is None or key_file is None:
        hosts = [url.host for url in urls if not url.is_unix]
        directory = data_dir / FIXTURES
        cert_file, key_file = ensure_self_signed(directory, hosts, flags.self_signed_validity_years)
        log.info(LogEvent.CERTIFICATE_CREATED, path=str(cert_file))
    options = TlsOptions.of(flags, cert_file, key_file, served)
    options = replace(options, trusted_ca_file=ca_file, awaits_ca=flags.uses_cluster_ca)
    load_key_pair(options)
    warning = expiry_warning(options)
    if warning is not None:
        log.warn(LogEvent.SETTING_ADVICE, advice=warning)
    return options


def _own_certificates(data_dir: Path) -> Pki:
    """This member's certificates. Voters have the CA for clients, others get it from a voter."""
    pki = Pki.of(data_dir)
    if not pki.exists():
        raise StartupError(
            "--client-tls requires the cluster's built-in CA, which is only created if the first"
            " node starts without --initial-cluster and --listen-peer-urls. This cluster has none:"
            " use --cert-file, --key-file and --trusted-ca-file instead"
        )
    pki.derive_client_ca()
    return pki
