"""The flags that give a joining node the settings of the member that admits it.

`Flag.passing` says which flags these are.

A second control plane node of Kubernetes expects the same as the first one at its own address:
the same port, TLS, and certificates at the same paths.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from kvshim.base.text import duration_flag
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.model import (
    Config,
    RetentionFlags,
)
from kvshim.config.normalize import expand_path
from kvshim.config.settings import Settings
from kvshim.config.url import ANYWHERE, Scheme, Url

_DIFFER_FROM_UNSET: Final = (
    "election-timeout",
    "backup-copy-interval",
    "backup-keep",
    "backup-keep-daily",
)
"""Setting one of these has an effect, even with its default value."""


def flag_texts(settings: Settings) -> dict[str, str]:
    """The value of `Config.flag_texts`. It omits defaults, of which config files are full."""
    defaults, texts = Settings(), {}
    for name, text in settings.texts.items():
        if not text or BY_NAME[name].passing is Passing.NEVER:
            continue
        if name in _DIFFER_FROM_UNSET or settings.meaning(name) != defaults.meaning(name):
            texts[name] = str(expand_path(text).absolute()) if name.endswith("-file") else text
    return texts


def flags_for_joiner(config: Config) -> list[str]:
    """The flags for a joining node, including those that let it take over sending backups."""
    return [*shared_flags(config), *_flags(config, Passing.JOIN_ONLY)]


def shared_flags(config: Config) -> list[str]:
    """The flags that a member publishes, so that backups record them. None holds a secret."""
    tls = _flags(config, Passing.WITH_TLS) if _tls_urls(config) else []
    return [*tls, *_flags(config, Passing.CLUSTER)]


def machine_flags(config: Config) -> list[str]:
    """The names of the flags that are set, and for which a joining node needs its own values."""
    kinds = [Passing.MACHINE] if _tls_urls(config) else [Passing.MACHINE, Passing.WITH_TLS]
    return [f"--{name}" for name in config.flag_texts if BY_NAME[name].passing in kinds]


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


def _tls_urls(config: Config) -> list[Url]:
    return [url for url in config.listen_client_urls if url.tls and not url.is_unix]


def _flags(config: Config, passing: Passing) -> list[str]:
    texts = dict(config.flag_texts)
    texts["listen-client-urls"] = ",".join(dict.fromkeys(map(str, _joiner_urls(_tls_urls(config)))))
    if config.backup is None:
        texts = {name: text for name, text in texts.items() if not name.startswith("backup-")}
    else:
        texts["backup-to"] = config.backup.url
    return [f"--{name}={text}" for name, text in texts.items() if BY_NAME[name].passing is passing]
