"""Builds the `Config` from settings: each supported flag becomes a typed field.

Raises ConfigError for a value that its field cannot hold. `checks` finds contradictions between
fields. The only other input is this machine's address.
"""

from dataclasses import replace
from pathlib import Path

from kvshim.config import feature_gates
from kvshim.config.backup_url import SECRETS, absolute_destination, check_backup_url
from kvshim.config.build_auth import build_auth
from kvshim.config.build_datastore import build_accept_server, build_endpoint, build_schema
from kvshim.config.build_logs import build_logs
from kvshim.config.build_notify import build_notify
from kvshim.config.data_dir import build_data_dir
from kvshim.config.errors import ConfigError
from kvshim.config.flag_tables import BY_NAME
from kvshim.config.joiner_flags import flag_texts
from kvshim.config.model import (
    NO_QUOTA,
    QUOTA_BYTES_DEFAULT,
    AutoCompaction,
    BackupConfig,
    ClientTls,
    ClusterState,
    CompactionMode,
    Config,
    MetricsLevel,
    PeerTls,
    QuotaPolicy,
    RetentionFlags,
    SetupFor,
    TlsVersion,
    TransportKind,
    WithoutQuorum,
)
from kvshim.config.normalize import expand_path
from kvshim.config.own_host import own_host
from kvshim.config.role_numbers import RoleNumbers
from kvshim.config.service_variables import is_service_backup_dir
from kvshim.config.settings import NoticeKind, Settings, SettingSource, SettingWarning
from kvshim.config.url import ANYWHERE, Url, parse_url
from kvshim.config.values import parse_duration, parse_strings

PROGRESS_INTERVAL_S_DEFAULT = 600.0
PROGRESS_INTERVAL_S_MIN = 0.1
BATCH_INTERVAL_S_MIN = 1.0
BATCH_INTERVAL_S_MAX = 300.0

SCRUB_INTERVAL_S_MIN = 1.0
STREAMS_UNLIMITED = 2**32 - 1
KEEPALIVE_S_DEFAULTS = (7200.0, 20.0)
_HOUR_S = 3600.0

Cluster = tuple[tuple[str, tuple[Url, ...]], ...]

_BACKUP_SECONDS_MIN = {
    "backup-copy-interval": 1,
    "backup-send-interval": 1,
    "backup-keep": 1,
    "backup-keep-daily": 0,
}


def build(settings: Settings, notices: list[SettingWarning]) -> Config:
    """Build the configuration. Adds a notice to `notices` for each adjusted value."""
    name = settings.text("name")
    if not name:
        raise ConfigError("--name must not be empty")
    advertised_to_peers = settings.urls("initial-advertise-peer-urls")
    if not settings.texts.get("initial-cluster"):  # which names this member's addresses
        advertised_to_peers = _advertised(
            settings, "initial-advertise-peer-urls", "listen-peer-urls"
        )
    ping_after_s, answer_within_s = _keepalive(settings)
    return Config(
        flag_texts=flag_texts(settings),
        name=name,
        data_dir=build_data_dir(settings),
        datastore_endpoint=build_endpoint(settings),
        datastore_schema=build_schema(settings),
        datastore_accept_server=build_accept_server(settings),
        listen_client_urls=settings.urls("listen-client-urls"),
        listen_client_http_urls=settings.urls("listen-client-http-urls"),
        advertise_client_urls=_advertised(settings, "advertise-client-urls", "listen-client-urls"),
        advertise_client_urls_given=settings.given("advertise-client-urls"),
        listen_peer_urls=settings.urls("listen-peer-urls"),
        peer_urls_given=settings.given("listen-peer-urls"),
        initial_advertise_peer_urls=advertised_to_peers,
        advertise_peer_urls_given=settings.given("initial-advertise-peer-urls"),
        listen_metrics_urls=settings.urls("listen-metrics-urls"),
        initial_cluster=_initial_cluster(settings, name, advertised_to_peers),
        initial_cluster_given=bool(settings.texts.get("initial-cluster")),
        initial_cluster_state=ClusterState(settings.text("initial-cluster-state")),
        initial_cluster_state_given=settings.given("initial-cluster-state"),
        initial_cluster_token=settings.text("initial-cluster-token"),
        heartbeat_ms=settings.number("heartbeat-interval"),
        election_ms=settings.number("election-timeout"),
        election_given=settings.given("election-timeout"),
        pre_vote=settings.flag("pre-vote"),
        strict_reconfig_check=settings.flag("strict-reconfig-check"),
        max_learners=settings.number("max-learners"),
        role_numbers=RoleNumbers(settings.number("voters"), settings.number("standbys")),
        role_numbers_given=settings.given("voters") or settings.given("standbys"),
        failure_domain=settings.text("failure-domain"),
        replace_after_s=settings.seconds("replace-after"),
        snapshot_count=settings.number("snapshot-count"),
        quota_backend_bytes=_quota(settings.number("quota-backend-bytes")),
        quota_policy=QuotaPolicy(settings.text("quota-policy")),
        max_request_bytes=settings.number("max-request-bytes"),
        max_txn_ops=settings.number("max-txn-ops"),
        auto_compaction=_auto_compaction(settings),
        wal_bytes_max=settings.number("wal-bytes-max"),
        batch_interval_s=_batch_interval(settings.seconds("backend-batch-interval")),
        scrub_interval_s=max(SCRUB_INTERVAL_S_MIN, settings.seconds("scrub-interval")),
        notify=build_notify(settings),
        backup=_backup(settings, notices),
        backup_retention=RetentionFlags(
            _retention_ms(settings, "backup-keep"), _retention_ms(settings, "backup-keep-daily")
        ),
        corrupt_check_time_s=max(0.0, settings.seconds("corrupt-check-time")),
        self_repair=settings.flag("self-repair"),
        setup_for=SetupFor(settings.text("setup-for")),
        kubernetes_down_after_s=settings.seconds("kubernetes-down-after"),
        watch_progress_notify_interval_s=_progress_interval(settings, notices),
        warning_apply_duration_s=settings.seconds("warning-apply-duration"),
        warning_unary_request_duration_s=settings.seconds("warning-unary-request-duration") or 0.3,
        read_only_without_quorum=WithoutQuorum(settings.text("read-only-without-quorum")),
        transport=TransportKind(settings.text("transport")),
        max_concurrent_streams=settings.number("max-concurrent-streams") or STREAMS_UNLIMITED,
        max_client_connections=settings.number("max-client-connections"),
        max_client_streams=settings.number("max-client-streams"),
        max_buffer_bytes=settings.number("max-buffer-bytes"),
        max_watch_bytes=settings.number("max-watch-bytes"),
        grpc_keepalive_min_time_s=max(0.0, settings.seconds("grpc-keepalive-min-time")),
        grpc_keepalive_interval_s=ping_after_s,
        grpc_keepalive_timeout_s=answer_within_s,
        socket_reuse_port=settings.flag("socket-reuse-port"),
        socket_reuse_address=settings.flag("socket-reuse-address"),
        client_tls=_client_tls(settings),
        peer_tls=_peer_tls(settings),
        auth=build_auth(settings, notices),
        enable_grpc_gateway=settings.flag("enable-grpc-gateway"),
        cors=settings.unique_strings("cors"),
        host_whitelist=tuple(filter(None, settings.unique_strings("host-whitelist"))) or ("*",),
        metrics=_metrics_level(settings, notices),
        log=build_logs(settings, notices),
        feature_gates=feature_gates.effective(settings.gates()),
    )


def _advertised(settings: Settings, name: str, listen_name: str) -> tuple[Url, ...]:
    """The advertised addresses; by default this machine's if it listens on all, as in etcd."""
    first = settings.urls(listen_name)[0]
    if settings.texts.get(name):
        return settings.urls(name)
    if first.host == ANYWHERE:
        return (replace(first, host=own_host()),)
    # The default would name a port without TLS, which such a node does not have.
    is_by_setup = SetupFor(settings.text("setup-for")) is not SetupFor.NONE
    serves_tls = name == "advertise-client-urls" and first.tls and not first.is_unix
    return (first,) if is_by_setup and serves_tls else settings.urls(name)


def _initial_cluster(settings: Settings, name: str, peer_urls: tuple[Url, ...]) -> Cluster:
    """Parse `a=url,b=url`. A name may have several URLs. The default is only this member."""
    text = settings.text("initial-cluster") if settings.given("initial-cluster") else ""
    # etcd treats a value that equals the default as not set, and substitutes this member's name.
    if not text or (text == BY_NAME["initial-cluster"].default and name != "default"):
        return ((name, peer_urls),)
    members: dict[str, set[Url]] = {}
    for item in filter(None, parse_strings(text)):
        member, _, url = item.partition("=")
        try:
            members.setdefault(member.rstrip(), set()).add(parse_url(url))
        except ValueError as reason:
            spelled = settings.spelled("initial-cluster")
            raise ConfigError(f'invalid value "{text}" for {spelled}: {reason}') from None
    return tuple((member, tuple(sorted(urls, key=str))) for member, urls in members.items())


def _backup(settings: Settings, notices: list[SettingWarning]) -> BackupConfig | None:
    """The backup settings. Flags without --backup-to get a notice: it was probably forgotten."""
    url = settings.text("backup-to")
    if not url:
        for name in ("backup-key-file", *_BACKUP_SECONDS_MIN):
            if settings.given(name):
                reason = "backups are off without --backup-to"
                notices.append(SettingWarning(NoticeKind.ADVICE, f"--{name}", reason))
        return None
    try:
        check_backup_url(url)
    except ValueError as reason:
        spelled, shown = settings.spelled("backup-to"), SECRETS.sub("//", url).partition("?")[0]
        raise ConfigError(f'invalid value "{shown}" for {spelled}: {reason}') from None
    for name, minimum in _BACKUP_SECONDS_MIN.items():
        if settings.seconds(name) < minimum:
            raise ConfigError(f"--{name} must be at least {minimum}s")
    has_interval = settings.given("backup-copy-interval")
    return BackupConfig(
        url=absolute_destination(url),
        key_file=_path(settings, "backup-key-file"),
        copy_interval_s=settings.seconds("backup-copy-interval") if has_interval else None,
        send_interval_s=settings.seconds("backup-send-interval"),
        eviction_percent=_eviction_percent(SetupFor(settings.text("setup-for")), url),
    )


def _eviction_percent(setup_for: SetupFor, url: str) -> int:
    """The kubelet's highest default threshold (imagefs), for the default backups of `setup`."""
    if setup_for is SetupFor.NONE or not is_service_backup_dir(url):
        return 0
    return 5 if setup_for is SetupFor.K3S else 15


def _retention_ms(settings: Settings, name: str) -> int | None:
    """An explicit retention. One that is too short is only refused with --backup-to."""
    if not settings.given(name) or settings.seconds(name) < _BACKUP_SECONDS_MIN[name]:
        return None
    return settings.nanoseconds(name) // 1_000_000


def _batch_interval(seconds: float) -> float:
    """No value is refused, since a configuration for etcd may have any."""
    return min(max(seconds, BATCH_INTERVAL_S_MIN), BATCH_INTERVAL_S_MAX)


def _quota(given: int) -> int:
    if given == 0:
        return QUOTA_BYTES_DEFAULT
    return given if given > 0 else NO_QUOTA


def _auto_compaction(settings: Settings) -> AutoCompaction | None:
    """Parse the retention as etcd does: a bare number is hours or revisions, else a duration."""
    mode_text = settings.text("auto-compaction-mode")
    try:
        mode = CompactionMode(mode_text)
    except ValueError:
        raise ConfigError(
            f'unknown --auto-compaction-mode "{mode_text}": expected periodic or revision'
        ) from None
    text = settings.text("auto-compaction-retention") or "0"
    if text.isascii() and text.removeprefix("+").isdigit():
        count = int(text)
        if count == 0:
            return None
        if mode is CompactionMode.REVISION:
            return AutoCompaction(mode, 0.0, count)
        return AutoCompaction(mode, count * _HOUR_S, 0)
    if mode is CompactionMode.REVISION and not _is_zero(text):
        raise ConfigError(
            f'--auto-compaction-retention "{text}" must be a number of revisions with'
            " --auto-compaction-mode=revision"
        )
    return _periodic(text)


def _is_zero(duration: str) -> bool:
    try:
        return parse_duration(duration) == 0
    except ValueError:
        return False


def _periodic(text: str) -> AutoCompaction | None:
    try:
        period = parse_duration(text)
    except ValueError as reason:
        raise ConfigError(
            f'invalid value "{text}" for --auto-compaction-retention: {reason}'
        ) from None
    if period < 0:
        raise ConfigError("--auto-compaction-retention must not be negative")
    return AutoCompaction(CompactionMode.PERIODIC, period / 1e9, 0) if period else None


def _progress_interval(settings: Settings, notices: list[SettingWarning]) -> float:
    name = "watch-progress-notify-interval"
    seconds = settings.seconds(name)
    if seconds <= 0:
        return PROGRESS_INTERVAL_S_DEFAULT
    if seconds < PROGRESS_INTERVAL_S_MIN:
        notices.append(
            SettingWarning(NoticeKind.ADVICE, f"--{name}", "raised to the minimum of 100ms")
        )
    return max(seconds, PROGRESS_INTERVAL_S_MIN)


def _keepalive(settings: Settings) -> tuple[float, float]:
    """Idle time before a client is pinged, and the time for its answer.

    etcd passes both to gRPC only if neither is 0; otherwise gRPC's own defaults apply.
    """
    given = (
        settings.seconds("grpc-keepalive-interval"),
        settings.seconds("grpc-keepalive-timeout"),
    )
    return given if min(given) > 0 else KEEPALIVE_S_DEFAULTS


def _metrics_level(settings: Settings, notices: list[SettingWarning]) -> MetricsLevel:
    text = settings.text("metrics")
    try:
        return MetricsLevel(text)
    except ValueError:
        reason = f'unknown level "{text}": expected basic or extensive; using basic'
        notices.append(SettingWarning(NoticeKind.ADVICE, "--metrics", reason))
        return MetricsLevel.BASIC


def _client_tls(settings: Settings) -> ClientTls:
    cert = _path(settings, "cert-file")
    key = _path(settings, "key-file")
    min_version = _tls_version(settings, "tls-min-version")
    return ClientTls(
        cert_file=cert,
        key_file=key,
        trusted_ca_file=_path(settings, "trusted-ca-file"),
        client_cert_auth=settings.flag("client-cert-auth") or settings.flag("client-tls"),
        crl_file=_path(settings, "client-crl-file"),
        allowed_hostnames=settings.strings("client-cert-allowed-hostname"),
        allowed_cns=settings.allowed_cns,
        auto_tls=settings.flag("auto-tls") and cert is None and key is None,
        self_signed_validity_years=_validity_years(settings),
        cipher_suites=settings.strings("cipher-suites"),
        min_version=min_version or TlsVersion.TLS12,
        max_version=_tls_version(settings, "tls-max-version"),
        uses_cluster_ca=settings.flag("client-tls"),
    )


def _peer_tls(settings: Settings) -> PeerTls:
    cert = _path(settings, "peer-cert-file")
    key = _path(settings, "peer-key-file")
    return PeerTls(
        cert_file=cert,
        key_file=key,
        client_cert_file=_path(settings, "peer-client-cert-file"),
        client_key_file=_path(settings, "peer-client-key-file"),
        trusted_ca_file=_path(settings, "peer-trusted-ca-file"),
        client_cert_auth=settings.flag("peer-client-cert-auth"),
        crl_file=_path(settings, "peer-crl-file"),
        allowed_hostnames=settings.strings("peer-cert-allowed-hostname"),
        allowed_cns=settings.strings("peer-cert-allowed-cn"),
        auto_tls=settings.flag("peer-auto-tls") and cert is None and key is None,
        self_signed_validity_years=_validity_years(settings),
        cipher_suites=settings.strings("cipher-suites"),
        min_version=_tls_version(settings, "tls-min-version") or TlsVersion.TLS12,
        max_version=_tls_version(settings, "tls-max-version"),
    )


def _validity_years(settings: Settings) -> int:
    """0 means the default in a config file, as in etcd. On the command line it is an error."""
    years = settings.number("self-signed-cert-validity")
    if years == 0 and settings.sources["self-signed-cert-validity"] is SettingSource.FILE:
        return 1
    return years


def _path(settings: Settings, name: str) -> Path | None:
    text = settings.text(name)
    return expand_path(text) if text else None


def _tls_version(settings: Settings, name: str) -> TlsVersion | None:
    text = settings.text(name)
    if not text:
        return None
    try:
        return TlsVersion(text)
    except ValueError:
        raise ConfigError(
            f'unexpected TLS version "{text}" for --{name}: expected TLS1.2 or TLS1.3'
        ) from None
