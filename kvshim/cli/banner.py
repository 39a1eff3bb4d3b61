"""The banner on a terminal once the node is ready: addresses, data directory, commands to try.

Pure text, made from the configuration.
"""

from kvshim.base.text import shell
from kvshim.config.model import Config, TransportKind
from kvshim.config.url import Url

_ANY_HOSTS = {"0.0.0.0": "127.0.0.1", "::": "::1", "localhost": "127.0.0.1"}


def banner(config: Config) -> list[str]:
    """Plain lines without colour, for terminals and logs."""
    clients = ", ".join(map(str, config.listen_client_urls))
    serving = [*config.listen_client_http_urls, *config.listen_metrics_urls]
    if config.transport is TransportKind.HTTP2 and not config.listen_client_http_urls:
        serving = [*config.listen_client_urls, *serving]
    metrics = ", ".join(f"{url}/metrics" for url in serving) or "nowhere"
    return [
        "",
        f"kvshim is ready ({config.name}).",
        f"  clients   {clients}",
        f"  metrics   {metrics}",
        f"  data      {config.data_dir.absolute()}",
        "",
        "Try:",
        *(f"  {command}" for command in (*_certificate_commands(config), *commands_to_try(config))),
        "",
    ]


def commands_to_try(config: Config) -> tuple[str, str, str]:
    """Three commands that work on this node as printed, except for client certificate files."""
    etcdctl = f"etcdctl --endpoints={shell(_endpoint(config))}{_certificate_flags(config)}"
    return (
        f"{etcdctl} put greeting hello",
        f"{etcdctl} get greeting",
        f"{etcdctl} endpoint status -w table",
    )


def _certificate_commands(config: Config) -> list[str]:
    """The command that creates the client's files, if the cluster's own CA signs them."""
    if not _certificate_flags(config) or not config.client_tls.uses_cluster_ca:
        return []
    data_dir = config.data_dir.absolute()
    return [f"kvshim certs client --into client --data-dir {shell(data_dir)}"]


def _endpoint(config: Config) -> str:
    """The simplest address: without TLS if possible, then on this machine if possible."""
    url = min(config.listen_client_urls, key=lambda url: (url.tls, not _is_local(url), str(url)))
    return str(Url(url.scheme, _ANY_HOSTS.get(url.host, url.host), url.port))


def _is_local(url: Url) -> bool:
    return url.is_unix or url.host in _ANY_HOSTS or url.host in ("127.0.0.1", "::1")


def _certificate_flags(config: Config) -> str:
    if not all(url.tls for url in config.listen_client_urls):
        return ""
    tls = config.client_tls
    if tls.auto_tls:
        return " --insecure-skip-tls-verify"
    if tls.uses_cluster_ca:
        return " --cacert=client/ca.crt --cert=client/client.crt --key=client/client.key"
    if tls.trusted_ca_file is None:
        return " --cacert=CA.crt"
    ca = shell(tls.trusted_ca_file)
    return f" --cacert={ca} --cert=CLIENT.crt --key=CLIENT.key"
