"""The flags that give a joining node the settings of the member that admits it. Pure.

A second control plane node of Kubernetes expects the same as the first one at its own address:
the same port, TLS, and certificates at the same paths.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from kvshim.base.text import duration_flag, go_duration
from kvshim.config.model import (
    QUOTA_BYTES_DEFAULT,
    AutoCompaction,
    CompactionMode,
    Config,
    NotifyConfig,
    QuotaPolicy,
    RetentionFlags,
    TlsVersion,
)
from kvshim.config.settings import Settings
from kvshim.config.url import ANYWHERE, Scheme, Url


def flags_for_joiner(config: Config) -> list[str]:
    """The flags for a joining node, including those that let it take over sending backups."""
    flags = shared_flags(config)
    if config.backup is not None:
        flags.append(f"--backup-to={config.backup.url}")
        if config.backup.key_file is not None:
            flags.append(f"--backup-key-file={config.backup.key_file.absolute()}")
        flags += retention_flags(config.backup_retention)
    if config.notify is not None:
        flags += _notify_flags(config.notify)
    return flags


def shared_flags(config: Config) -> list[str]:
    """The flags that a member publishes, so that backups record them. None holds a secret.

    Client settings are included only if clients use TLS, which is off by default.
    """
    urls = [url for url in config.listen_client_urls if url.tls and not url.is_unix]
    data_flags = [*_store_flags(config), *_interval_flags(config)]
    if not urls:
        return data_flags
    return [
        f"--listen-client-urls={','.join(dict.fromkeys(map(str, _joiner_urls(urls))))}",
        *_tls_flags(config),
        *data_flags,
    ]


def retention_flags(retention: RetentionFlags) -> Iterator[str]:
    """The flags for an explicit retention."""
    if retention.keep_ms is not None:
        yield f"--backup-keep={duration_flag(retention.keep_ms / 1000)}"
    if retention.keep_daily_ms is not None:
        yield f"--backup-keep-daily={duration_flag(retention.keep_daily_ms / 1000)}"


def peer_tls_flags(config: Config) -> list[str]:
    """The names of the given flags that choose or check peer certificates."""
    tls = config.peer_tls
    values = {
        "--peer-cert-file": tls.cert_file,
        "--peer-key-file": tls.key_file,
        "--peer-client-cert-file": tls.client_cert_file,
        "--peer-client-key-file": tls.client_key_file,
        "--peer-trusted-ca-file": tls.trusted_ca_file,
        "--peer-crl-file": tls.crl_file,
        "--peer-cert-allowed-cn": tls.allowed_cns,
        "--peer-cert-allowed-hostname": tls.allowed_hostnames,
        "--peer-auto-tls": tls.auto_tls,
    }
    return [name for name, value in values.items() if value]


def advertised(listen_urls: Sequence[Url], own_host: str) -> str:
    """The addresses that a joining node advertises, made from those it listens on."""
    reachable = [url for url in listen_urls if not url.is_local] or listen_urls
    named = (
        Url(url.scheme, own_host, url.port) if url.host in ("", ANYWHERE, "::") else url
        for url in reachable
    )
    return ",".join(map(str, named))


def _joiner_urls(urls: Iterable[Url]) -> Iterator[Url]:
    """Replace this machine's own addresses by the wildcard address."""
    ports = {url.port for url in urls if not url.is_local}
    for url in urls:
        yield Url(Scheme.HTTPS, ANYWHERE, url.port) if url.port in ports else url


def _store_flags(config: Config) -> Iterator[str]:
    """The quota and compaction: the smallest quota stops the writes of all members, and the leader
    compacts by its own flags."""
    if config.quota_backend_bytes != QUOTA_BYTES_DEFAULT:
        yield f"--quota-backend-bytes={config.quota_backend_bytes}"
    if config.quota_policy is not QuotaPolicy.AUTO:
        yield f"--quota-policy={config.quota_policy.value}"
    match config.auto_compaction:
        case AutoCompaction(mode=CompactionMode.REVISION, revisions=revisions):
            yield "--auto-compaction-mode=revision"
            yield f"--auto-compaction-retention={revisions}"
        case AutoCompaction(period_s=period_s):
            yield f"--auto-compaction-retention={go_duration(period_s)}"


def _interval_flags(config: Config) -> Iterator[str]:
    if config.backup is None:
        return
    for name, seconds in (
        ("backup-copy-interval", config.backup.copy_interval_s),
        ("backup-send-interval", config.backup.send_interval_s),
    ):
        if seconds != Settings().seconds(name):
            yield f"--{name}={duration_flag(seconds)}"


def _notify_flags(notify: NotifyConfig) -> Iterator[str]:
    if notify.file is not None:
        yield f"--notify-file={notify.file}"
    if notify.heartbeat_file is not None:
        yield f"--heartbeat-url-file={notify.heartbeat_file}"
    if notify.delay_s != Settings().seconds("notify-delay"):
        yield f"--notify-delay={duration_flag(notify.delay_s)}"


def _tls_flags(config: Config) -> Iterator[str]:
    tls = config.client_tls
    if tls.uses_cluster_ca:
        yield "--client-tls=true"
    if tls.auto_tls:
        yield "--auto-tls=true"
    for name, path in (
        ("cert-file", tls.cert_file),
        ("key-file", tls.key_file),
        ("trusted-ca-file", tls.trusted_ca_file),
        ("client-crl-file", tls.crl_file),
    ):
        if path is not None:
            yield f"--{name}={path.absolute()}"
    if tls.client_cert_auth and not tls.uses_cluster_ca:
        yield "--client-cert-auth=true"
    if tls.allowed_hostnames:
        yield f"--client-cert-allowed-hostname={','.join(tls.allowed_hostnames)}"
    if tls.cipher_suites:
        yield f"--cipher-suites={','.join(tls.cipher_suites)}"
    if tls.min_version is not TlsVersion.TLS12:
        yield f"--tls-min-version={tls.min_version.value}"
    if tls.max_version is not None:
        yield f"--tls-max-version={tls.max_version.value}"
