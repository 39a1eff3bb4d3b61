"""Checks the configuration for contradictions before the start. Each error is one sentence.

Rules and their order follow etcd's `Config.Validate`, and its checks of client listeners and of the
initial cluster. The data directory is only read to see whether it is empty.
"""

import ipaddress
from collections.abc import Iterable, Sequence
from contextlib import suppress
from importlib.util import find_spec
from itertools import chain

from kvshim.base.lazy import install_advice
from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl
from kvshim.config.ciphers import KNOWN_SUITES
from kvshim.config.errors import ConfigError
from kvshim.config.model import ClusterState, Config, SetupFor, TlsVersion, TransportKind
from kvshim.config.settings import NoticeKind, Settings, SettingSource, SettingWarning
from kvshim.config.url import Url, bind_problem, parse_url

ELECTION_MS_MAX = 50_000
DOMAIN_CHARACTERS_MAX = 128
REPLACE_AFTER_S_MIN = 1.0


def check(config: Config, settings: Settings, *, joins: bool = False) -> list[SettingWarning]:
    """Raise ConfigError for the first contradiction. Returns notices about unusual settings.

    `joins` as in `load`.
    """
    _check_addresses(config)
    notices = _check_peer_schemes(config)
    _check_elections(config)
    _check_advertised(config, settings)
    _check_gates_and_hashes(config, settings)
    _check_tls_versions(config)
    notices += _check_certificates(config, settings)
    _check_peer_certificates(config)
    _check_shared_ports(config)
    if config.datastore_endpoint:
        _refuse_auto(config)
    if not joins and _has_no_data(config):
        check_initial_cluster(config)
    _check_sizes(config)
    _check_client_limits(config)
    _check_roles(config)
    if config.datastore_endpoint:
        check_front_end(config)
    _check_backup_libraries(config)
    return notices


def _refuse_auto(config: Config) -> None:
    if (state := config.initial_cluster_state).is_auto:
        raise ConfigError(
            f"--initial-cluster-state={state.value} cannot be used with --datastore-endpoint: a"
            " front end needs no data to start, so use new at first, and then existing"
        )


def check_front_end(config: Config) -> None:
    """Refuse settings that front ends cannot use: the database holds their members and their log.

    Raises `ConfigError`.
    """
    if len(config.initial_cluster) > 1:
        raise ConfigError(
            "--initial-cluster cannot list other members with --datastore-endpoint: remove it,"
            " since front ends find each other through the database"
        )
    for flag, urls in (
        ("listen-peer-urls", config.listen_peer_urls if config.peer_urls_given else ()),
        ("initial-advertise-peer-urls", config.initial_advertise_peer_urls),
    ):
        for url in urls:
            if not url.tls and (flag == "listen-peer-urls" or config.advertise_peer_urls_given):
                raise ConfigError(
                    f"--{flag}: front ends always use TLS for peer traffic, with generated keys:"
                    f" use https://{url.address}"
                )
    if config.backup is not None:
        raise ConfigError(
            "--backup-to cannot be used with --datastore-endpoint: back up the database, or take"
            " snapshots with etcdctl snapshot save"
        )
    if config.client_tls.uses_cluster_ca:
        raise ConfigError(
            "--client-tls needs the cluster's own CA, which front ends do not have: use"
            " --cert-file, --key-file and --trusted-ca-file"
        )


def _check_backup_libraries(config: Config) -> None:
    """Without them the node would run without backups. They are too large to import here."""
    if config.backup is None:
        return
    for flag, is_needed, library in (
        ("backup-to", BackupUrl(config.backup.url).is_object_store, "obstore"),
        ("backup-key-file", config.backup.key_file is not None, "pyrage"),
    ):
        if is_needed and find_spec(library) is None:
            raise ConfigError(
                f"--{flag} needs the library {library}, which is not installed:"
                f" {install_advice('backup')}"
            )


def _check_addresses(config: Config) -> None:
    for flag, urls in (
        ("listen-peer-urls", config.listen_peer_urls),
        ("listen-client-urls", config.listen_client_urls),
        ("listen-client-http-urls", config.listen_client_http_urls),
        ("listen-metrics-urls", config.listen_metrics_urls),
    ):
        for problem in filter(None, map(bind_problem, urls)):
            raise ConfigError(f"--{flag}: {problem}")
    for flag, urls in (
        ("initial-advertise-peer-urls", config.initial_advertise_peer_urls),
        ("advertise-client-urls", config.advertise_client_urls),
    ):
        for url in urls:
            if not url.host:
                raise ConfigError(f"--{flag}: unexpected empty host ({url})")


def _check_peer_schemes(config: Config) -> list[SettingWarning]:
    """Refuse Unix sockets, except for a sole member: with etcd they disable the peer port."""
    others = [name for name, _ in config.initial_cluster if name != config.name]
    notices = []
    for flag, urls in (
        ("listen-peer-urls", config.listen_peer_urls),
        ("initial-advertise-peer-urls", config.initial_advertise_peer_urls),
        ("initial-cluster", [url for _, member in config.initial_cluster for url in member]),
    ):
        for url in urls:
            if not url.is_unix:
                continue
            if others:
                raise ConfigError(
                    f"--{flag}: peer traffic cannot use the Unix socket {url}: use an http:// or"
                    " https:// URL with a port"
                )
            if flag == "listen-peer-urls":
                reason = f"no other member can join at {url}: peer traffic cannot use Unix sockets"
                notices.append(SettingWarning(NoticeKind.ADVICE, f"--{flag}", reason))
    return notices


def _check_elections(config: Config) -> None:
    heartbeat, election = config.heartbeat_ms, config.election_ms
    if heartbeat == 0:
        raise ConfigError("--heartbeat-interval must be above 0")
    if election == 0:
        raise ConfigError("--election-timeout must be above 0")
    if 5 * heartbeat > election:
        raise ConfigError(
            f"--election-timeout[{election}ms] should be at least 5 times"
            f" --heartbeat-interval[{heartbeat}ms]"
        )
    if election > ELECTION_MS_MAX:
        raise ConfigError(
            f"--election-timeout[{election}ms] is too long: at most {ELECTION_MS_MAX}ms"
        )


def _check_roles(config: Config) -> None:
    if problem := config.role_numbers.problem():
        raise ConfigError(problem)
    if len(config.failure_domain) > DOMAIN_CHARACTERS_MAX:
        raise ConfigError(f"--failure-domain is longer than {DOMAIN_CHARACTERS_MAX} characters")
    if config.replace_after_s < REPLACE_AFTER_S_MIN:
        raise ConfigError(
            f"--replace-after must be at least {REPLACE_AFTER_S_MIN:g}s, to leave time for an"
            " election"
        )


def _check_advertised(config: Config, settings: Settings) -> None:
    """Require advertised client addresses, except from a config file, as etcd does."""
    listens = settings.given("listen-client-urls") and settings.text("listen-client-urls")
    if not listens or settings.sources["listen-client-urls"] is SettingSource.FILE:
        return
    # A node of `kvshim setup` detects its address at each start.
    if not settings.given("advertise-client-urls") and config.setup_for is SetupFor.NONE:
        example = ",".join(map(str, config.listen_client_urls))
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly: add"
            f" --advertise-client-urls={shell(example)}, or the URLs that clients use"
        )


def _check_gates_and_hashes(config: Config, settings: Settings) -> None:
    on = config.feature_gates
    if "LeaseCheckpointPersist" in on and "LeaseCheckpoint" not in on:
        raise ConfigError(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate"
            " LeaseCheckpoint"
        )
    if settings.nanoseconds("compact-hash-check-time") <= 0:
        raise ConfigError("--compact-hash-check-time must be above 0")


def _check_tls_versions(config: Config) -> None:
    tls = config.client_tls
    if tls.max_version is TlsVersion.TLS12 and tls.min_version is TlsVersion.TLS13:
        raise ConfigError("--tls-min-version is higher than --tls-max-version")
    if tls.min_version is TlsVersion.TLS13 and tls.cipher_suites:
        raise ConfigError("--cipher-suites cannot be set when only TLS1.3 is allowed")
    for suite in tls.cipher_suites:
        if suite not in KNOWN_SUITES:
            raise ConfigError(f'unexpected TLS cipher suite "{suite}" in --cipher-suites')


def _check_certificates(config: Config, settings: Settings) -> list[SettingWarning]:
    _check_own_certificates(config, settings)
    tls, files = config.client_tls, config.client_tls.cert_file or config.client_tls.key_file
    if (tls.cert_file is None) != (tls.key_file is None):
        given, missing = ("cert", "key") if tls.cert_file else ("key", "cert")
        raise ConfigError(f"--{given}-file is given without --{missing}-file: give both")
    if bool(settings.text("client-cert-file")) != bool(settings.text("client-key-file")):
        raise ConfigError("--client-cert-file and --client-key-file must be given together")
    if tls.allowed_cns and tls.allowed_hostnames:
        raise ConfigError("allowed-cn and allowed-hostname are mutually exclusive")
    notices: list[SettingWarning] = []
    if files and settings.flag("auto-tls"):
        notices.append(
            SettingWarning(
                NoticeKind.ADVICE,
                "--auto-tls",
                "ignored, because --cert-file and --key-file are set",
            )
        )
    served = (*config.listen_client_urls, *config.listen_client_http_urls)
    if not tls.available:
        _refuse_tls(served, config.listen_metrics_urls)
    if any(url.tls for url in served):
        _check_client_certificates(config)
    for url in served:
        if not url.tls and not url.is_local:
            notices.append(_unencrypted(url))
        elif not url.tls and tls.available:
            notices.append(_tls_flags_ignored(url))
    return notices


def _check_own_certificates(config: Config, settings: Settings) -> None:
    if not config.client_tls.uses_cluster_ca:
        return
    others = [name for name in ("cert-file", "key-file", "trusted-ca-file") if settings.text(name)]
    if settings.flag("auto-tls"):
        others.append("auto-tls")
    if others:
        raise ConfigError(
            "--client-tls uses the cluster's own certificates and cannot be combined with"
            f" --{others[0]}: remove one of them"
        )
    if config.transport is TransportKind.GRPCIO:
        raise ConfigError("--client-tls needs --transport=http2, which is the default")
    for url in (*config.listen_client_urls, *config.listen_client_http_urls):
        if not url.tls and not url.is_local:
            raise ConfigError(
                f"--client-tls is set, but {url} serves other machines without TLS: use https://,"
                " or a loopback address"
            )


def _refuse_tls(client_urls: Sequence[Url], metrics_urls: Sequence[Url]) -> None:
    """Refuse TLS addresses without certificates. Scripts match etcd's wording."""
    needed = "TLS key/cert (--cert-file, --key-file) must be provided for"
    for url in client_urls:
        if url.tls:
            raise ConfigError(
                f"{needed} client url {url} with HTTPS scheme, or --client-tls or --auto-tls"
            )
    for url in metrics_urls:
        if url.tls:
            raise ConfigError(
                f"client {needed} metrics secure url {url}, or --client-tls or --auto-tls"
            )


def _check_client_certificates(config: Config) -> None:
    tls = config.client_tls
    if tls.auto_tls and tls.demands_client_cert:
        raise ConfigError(
            "--auto-tls cannot verify client certificates: set --cert-file and --key-file, or"
            " remove --client-cert-auth and --trusted-ca-file"
        )
    if tls.client_cert_auth and tls.trusted_ca_file is None and not tls.uses_cluster_ca:
        raise ConfigError(
            "--client-cert-auth needs --trusted-ca-file, the CA that signs client certificates"
        )
    if tls.auto_tls and tls.self_signed_validity_years == 0:
        raise ConfigError("--self-signed-cert-validity must be above 0")
    checks_names = tls.crl_file or tls.allowed_hostnames or tls.allowed_cns
    if checks_names and not tls.demands_client_cert:
        raise ConfigError(
            "--client-crl-file and --client-cert-allowed-hostname only work if client certificates"
            " are required: add --client-cert-auth and --trusted-ca-file"
        )


def _check_peer_certificates(config: Config) -> None:
    tls = config.peer_tls
    for kind, cert, key in (
        ("peer", tls.cert_file, tls.key_file),
        ("peer-client", tls.client_cert_file, tls.client_key_file),
    ):
        if (cert is None) != (key is None):
            raise ConfigError(f"--{kind}-cert-file and --{kind}-key-file must be given together")
    if tls.allowed_cns and tls.allowed_hostnames:
        raise ConfigError(
            "--peer-cert-allowed-cn and --peer-cert-allowed-hostname cannot be used together"
        )


def _unencrypted(url: Url) -> SettingWarning:
    reason = (
        f"{url} is open to other machines without encryption, so anyone who can reach it can read"
        " and change all data: use https:// with --client-tls or your own certificates, or a"
        " loopback address"
    )
    return SettingWarning(NoticeKind.ADVICE, "--listen-client-urls", reason)


def _tls_flags_ignored(url: Url) -> SettingWarning:
    reason = f"{url} is served without TLS, so the certificate flags do not apply to it"
    return SettingWarning(NoticeKind.ADVICE, "--listen-client-urls", reason)


def _check_shared_ports(config: Config) -> None:
    taken = {url.address: url for url in config.listen_client_urls}
    if config.transport is TransportKind.GRPCIO and len(taken) < len(config.listen_client_urls):
        second = next(url for url in config.listen_client_urls if url != taken[url.address])
        raise ConfigError(
            "--transport=grpcio cannot serve http and https on one port: give"
            f" {taken[second.address]} a port of its own"
        )
    for url in config.listen_client_http_urls:
        if url.address in taken:
            raise ConfigError(
                "cannot bind both --listen-client-urls and --listen-client-http-urls on the same"
                f" url {url}"
            )
    for url in config.listen_metrics_urls:
        if url.port != 0 and url.address in taken:
            raise ConfigError(
                f"--listen-metrics-urls and --listen-client-urls cannot both use {url}"
            )


def check_initial_cluster(config: Config) -> None:
    """Raise ConfigError if a new member cannot start with these flags.

    As in etcd, the flags apply only while there is no data.
    """
    check_own_name(config)
    knows_others = len(config.initial_cluster) > 1 or config.datastore_endpoint
    if config.initial_cluster_state is ClusterState.EXISTING and not knows_others:
        raise NoData(config)
    has_peer_flags = config.initial_cluster_given and config.peers_by_flags
    if (state := config.initial_cluster_state).is_auto and not has_peer_flags:
        raise ConfigError(
            f"--initial-cluster-state={state.value} needs --initial-cluster, --listen-peer-urls"
            " and, for https://, --peer-cert-file and --peer-key-file"
        )
    taken: dict[Url, str] = {}
    for name, urls in config.initial_cluster:
        for url in urls:
            if url in taken:
                raise ConfigError(
                    f"--initial-cluster assigns {url} to both {taken[url]} and {name}: each member"
                    " needs its own address"
                )
            taken[url] = name
    given = list(
        chain.from_iterable(urls for name, urls in config.initial_cluster if name == config.name)
    )
    if config.initial_cluster_given and addresses_differ(given, config.initial_advertise_peer_urls):
        is_existing = config.initial_cluster_state is ClusterState.EXISTING
        if is_existing and not (config.advertise_peer_urls_given or config.peer_urls_given):
            raise NoData(config)  # a joined node, whose flag only says where others moved
        raise ConfigError(
            f"--initial-cluster has {config.name}={','.join(map(str, given))}, but"
            " --initial-advertise-peer-urls is"
            f" {','.join(map(str, config.initial_advertise_peer_urls))}: make them equal"
        )


def check_own_name(config: Config) -> None:
    """Raise ConfigError if --initial-cluster lacks this member."""
    names = [name for name, _ in config.initial_cluster]
    if config.name not in names:
        raise NameNotListed(config, names)


class NameNotListed(ConfigError):
    """--initial-cluster lacks this member. `advice.findings` words that for the chart."""

    def __init__(self, config: Config, names: Sequence[str]) -> None:
        super().__init__(
            f'couldn\'t find local name "{config.name}" in --initial-cluster, which lists'
            f" {', '.join(names) or 'no members'}: make --name match one of its entries"
        )
        self.data_dir, self.names = config.data_dir, names


class NoData(ConfigError):
    """A member without data may not bootstrap a cluster, and knows no others.

    `advice.findings` adds the steps.
    """

    def __init__(self, config: Config) -> None:
        super().__init__(
            f"{config.data_dir} contains no data, and --initial-cluster-state=existing forbids"
            " creating a new cluster: check that this member's disk is mounted. If its data is"
            " lost, replace it with kvshim add-node --replace NAME, or remove it and use etcdctl"
            " member add and an --initial-cluster that lists all members"
        )
        self.config = config


def _has_no_data(config: Config) -> bool:
    """Is the data directory certainly empty? A later step examines the files in it."""
    try:
        return next(config.data_dir.iterdir(), None) is None
    except FileNotFoundError:
        return True
    except OSError:
        return False


def same_addresses(one: Iterable[Url], other: Iterable[Url]) -> bool:
    """Are the addresses equal, however they are spelled? Host names are not looked up."""
    return set(map(_normalized, one)) == set(map(_normalized, other))


def share_address(one: Iterable[str], other: Iterable[str]) -> bool:
    """Is any valid URL in both, however it is spelled? Host names are not looked up."""

    def addresses(texts: Iterable[str]) -> set[tuple[str, str, int]]:
        found = set()
        for text in texts:
            with suppress(ValueError):
                found.add(_normalized(parse_url(text)))
        return found

    return bool(addresses(one) & addresses(other))


def addresses_differ(one: Sequence[Url], other: Sequence[Url]) -> bool:
    """Do the addresses differ? Host names are not resolved, and are assumed to match."""
    if same_addresses(one, other):
        return False
    hosts = [_normalized(url)[1] for url in (*one, *other)]
    return len(one) != len(other) or all(map(_is_ip, hosts))


def _normalized(url: Url) -> tuple[str, str, int]:
    """The URL, with one spelling for each IP address."""
    host = "127.0.0.1" if url.host == "localhost" else url.host
    if _is_ip(host):
        address = ipaddress.ip_address(host)
        host = str(getattr(address, "ipv4_mapped", None) or address)
    return (url.scheme, host, url.port)


def _is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _check_client_limits(config: Config) -> None:
    """0 does not mean "no limit" here, and would refuse every client."""
    for flag, value, minimum in (
        ("max-client-connections", config.max_client_connections, 1),
        ("max-client-streams", config.max_client_streams, 1),
        ("max-pending-logins", config.auth.pending_logins_max, 1),
        ("max-buffer-bytes", config.max_buffer_bytes, 1 << 20),
        ("max-watch-bytes", config.max_watch_bytes, 1 << 20),
    ):
        if value < minimum:
            raise ConfigError(f"--{flag} must be at least {minimum}, not {value}")


def _check_sizes(config: Config) -> None:
    if config.wal_bytes_max < 1024 * 1024:
        raise ConfigError("--wal-bytes-max must be at least 1048576 (1 MiB)")
    if config.max_request_bytes == 0:
        raise ConfigError("--max-request-bytes must be above 0")
    if config.max_txn_ops == 0:
        raise ConfigError("--max-txn-ops must be above 0")
