"""Finds protections that the settings ask for, and that a node would not apply. Pure.

Each finding says what is wrong, and then what to do. `node.startup.unprotected` refuses them.

docs/design/machine.md has the reasons.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from kvshim.config.backup_url import BackupUrl
from kvshim.config.environment import UNENCRYPTED_VARIABLE
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.model import Config
from kvshim.config.normalize import normalize_variable
from kvshim.config.settings import Settings

_SECTIONS: Final = ("client-transport-security", "peer-transport-security")
_OF_BOTH_PORTS: Final = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth", "auto-tls")
_PROTECTING: Final = frozenset(
    {
        *_SECTIONS,
        *_OF_BOTH_PORTS,
        *(f"peer-{name}" for name in _OF_BOTH_PORTS),
        *("client-tls", "client-crl-file", "client-cert-allowed-hostname"),
        *("peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"),
        *("backup-to", "backup-key-file"),
    }
)
_ON: Final = ("1", "t", "true")
_OFF: Final = ("", "0", "f", "false")
_NOT_OF_THE_NAME: Final = re.compile(r"^(etcd|kvshim)_|client-transport-security\.|[-_]")

_BITNAMIS_SCRIPTS: Final = "ETCD_DAEMON_USER"
"""They export this, and set the password once the node runs."""


def dropped_protections(
    config: Config, settings: Settings, named: Mapping[str, str]
) -> Iterator[str]:
    """`named` has the values of all flags, variables and keys, also of those that are ignored."""
    given = {name for name, text in named.items() if normalize_variable(text).lower() not in _OFF}
    for name in sorted(given):
        if (flag := _meant(name)) in _PROTECTING and not settings.given(flag):
            yield (
                f"{name} is ignored, so the node would run without {flag}: correct its name, or"
                " with --config-file, set it in that file"
            )
    if "ETCD_ROOT_PASSWORD" in given and _BITNAMIS_SCRIPTS not in named:
        yield (
            "ETCD_ROOT_PASSWORD sets no password, so clients would need no login: unset it, and"
            " once the node runs, use `etcdctl user add root` and `etcdctl auth enable`"
        )
    yield from _plain_ports(config)
    is_allowed = normalize_variable(named.get(UNENCRYPTED_VARIABLE, "")).lower() in _ON
    if has_unencrypted_bucket(config) and not is_allowed:
        yield (
            "backups would send every Secret to the bucket unencrypted: pass --backup-key-file"
            f" with a key from age-keygen, or set {UNENCRYPTED_VARIABLE}=true"
        )


def has_unencrypted_bucket(config: Config) -> bool:
    backup = config.backup
    return backup is not None and BackupUrl(backup.url).is_object_store and backup.key_file is None


def _plain_ports(config: Config) -> Iterator[str]:
    """Loopback may have http:// beside https://, and the certificate may be only for metrics."""
    clients, peers = config.client_tls, config.peer_tls
    served = (*config.listen_client_urls, *config.listen_client_http_urls)
    is_used = any(url.tls for url in (*served, *config.listen_metrics_urls))
    for url in (url for url in served if not url.tls):
        is_bypass = clients.demands_client_cert and not url.is_local
        if is_bypass or (not is_used and (clients.available or clients.demands_client_cert)):
            yield (
                f"{url} would serve clients without TLS, in spite of the certificate flags: use"
                " https:// in --listen-client-urls and --advertise-client-urls"
            )
    for url in config.listen_peer_urls:
        if not (url.tls or url.is_local) and (peers.available or peers.client_cert_auth):
            yield (
                f"{url} would serve peers without TLS, in spite of the certificate flags: use"
                " https:// in all peer URLs"
            )


def _meant(name: str) -> str:
    """The setting that a name is, or closely resembles; else "".

    Clients have variables such as ETCD_CA_CERT_FILE, but nobody else uses the prefix KVSHIM_.
    """
    known = {flag.replace("-", ""): flag for flag in (*BY_NAME, *_SECTIONS)}
    bare = _NOT_OF_THE_NAME.sub("", name.lower().replace("peer-transport-security.", "peer"))
    is_ours = name.startswith("KVSHIM_")
    if exact := known.get(bare) or (is_ours and known.get(f"{bare}file")):
        return exact
    import difflib

    cutoff = 0.8 if is_ours else 0.92
    return next((known[each] for each in difflib.get_close_matches(bare, known, 1, cutoff)), "")
