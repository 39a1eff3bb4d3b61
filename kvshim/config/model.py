"""The node's configuration: typed, checked and frozen.

Any thread may read it. Times are seconds as floats (`_s`) or whole milliseconds (`_ms`), sizes are
bytes. `load` makes a configuration from flags, environment or config file.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from pathlib import Path

from kvshim.config.role_numbers import RoleNumbers
from kvshim.config.url import Url

QUOTA_BYTES_DEFAULT = 2 * 1024**3

NO_QUOTA = -1
"""Value of `Config.quota_backend_bytes` without a quota."""


class ClusterState(Enum):
    NEW = "new"
    EXISTING = "existing"
    AUTO = "auto"
    AUTO_JOIN = "auto-join"

    @property
    def is_auto(self) -> bool:
        """Does a node without data join a running cluster by itself?"""
        return self in (ClusterState.AUTO, ClusterState.AUTO_JOIN)

    @property
    def without_founding(self) -> ClusterState:
        """The value for a node whose cluster exists."""
        return ClusterState.AUTO_JOIN if self.is_auto else ClusterState.EXISTING


class CompactionMode(Enum):
    PERIODIC = "periodic"
    REVISION = "revision"


class MetricsLevel(Enum):
    BASIC = "basic"
    EXTENSIVE = "extensive"


class SetupFor(Enum):
    """The Kubernetes distribution for which `kvshim setup` has made the node."""

    NONE = "none"
    K3S = "k3s"
    K0S = "k0s"
    MICROK8S = "microk8s"
    KUBEADM = "kubeadm"


class QuotaPolicy(Enum):
    """What a store does at its quota."""

    AUTO = "auto"
    RESERVE = "reserve"
    ETCD = "etcd"


class WithoutQuorum(Enum):
    """What is served without a leader, besides serializable reads."""

    NOTHING = "nothing"
    STALE_READS = "stale-reads"


class TransportKind(Enum):
    GRPCIO = "grpcio"
    HTTP2 = "http2"


class TokenKind(Enum):
    """The kind of token that a login gets. The values are those of `--auth-token`."""

    SIMPLE = "simple"
    JWT = "jwt"
    NONE = ""
    """Logins are refused: users authenticate by certificate."""


class TlsVersion(Enum):
    TLS12 = "TLS1.2"
    TLS13 = "TLS1.3"


class LogFormat(Enum):
    JSON = "json"
    CONSOLE = "console"


class LogLevel(IntEnum):
    """zap's levels with the numbers of Python's. Only etcd distinguishes panic from fatal."""

    DEBUG = 10
    INFO = 20
    WARN = 30
    ERROR = 40
    FATAL = 50


@dataclass(frozen=True, slots=True)
class AutoCompaction:
    """The history that automatic compaction keeps: `period_s`, or the last `revisions`."""

    mode: CompactionMode
    period_s: float
    revisions: int


@dataclass(frozen=True, slots=True)
class TlsFlags:
    """The flags that etcd has both for clients and for peers."""

    cert_file: Path | None
    key_file: Path | None
    trusted_ca_file: Path | None
    client_cert_auth: bool
    crl_file: Path | None
    allowed_hostnames: tuple[str, ...]
    allowed_cns: tuple[str, ...]
    auto_tls: bool
    """Create a certificate in the data directory. Never true together with `cert_file`."""
    self_signed_validity_years: int
    cipher_suites: tuple[str, ...]
    """Go's (IANA) names, by preference. If empty, the TLS library chooses."""
    min_version: TlsVersion
    max_version: TlsVersion | None


@dataclass(frozen=True, slots=True)
class ClientTls(TlsFlags):
    """TLS for clients. Applies only to https and unixs addresses."""

    uses_cluster_ca: bool = False
    """Use the member's certificate, and require client certificates of the cluster's client CA."""

    @property
    def available(self) -> bool:
        return self.cert_file is not None or self.auto_tls or self.uses_cluster_ca

    @property
    def demands_client_cert(self) -> bool:
        """As in etcd, a trusted CA is enough to require client certificates."""
        return self.client_cert_auth or self.trusted_ca_file is not None


@dataclass(frozen=True, slots=True)
class PeerTls(TlsFlags):
    """TLS between members. Applies only to https addresses."""

    client_cert_file: Path | None
    client_key_file: Path | None
    """Certificate and key for outgoing connections; None uses the pair for incoming ones."""

    @property
    def available(self) -> bool:
        return self.cert_file is not None or self.auto_tls


@dataclass(frozen=True, slots=True)
class SignedTokenConfig:
    """`--auth-token=jwt,...`: the method and the keys that sign tokens."""

    sign_method: str
    public_key_file: Path | None
    private_key_file: Path | None
    """For the HS methods, this file holds the secret."""
    ttl_seconds: float


@dataclass(frozen=True, slots=True)
class AuthConfig:
    """Settings of passwords and tokens."""

    kind: TokenKind
    simple_ttl_s: float
    signed: SignedTokenConfig | None
    """Only for `TokenKind.JWT`."""
    bcrypt_cost: int
    pending_logins_max: int


@dataclass(frozen=True, slots=True)
class BackupConfig:
    """Settings of continuous backups."""

    url: str
    key_file: Path | None
    copy_interval_s: float | None
    """None unless it is set: then it depends on the size of the store."""
    send_interval_s: float
    eviction_percent: int = 0
    """The kubelet evicts pods if less of the folder's disk is free. 0 if backups ignore that."""


@dataclass(frozen=True, slots=True)
class NotifyConfig:
    """Settings of notifications. At least one of the files is given."""

    file: Path | None
    heartbeat_file: Path | None
    delay_s: float

    @property
    def poll_s(self) -> float:
        """The time between two checks of the cluster."""
        return min(60.0, max(0.5, self.delay_s / 5))


@dataclass(frozen=True, slots=True)
class RetentionFlags:
    """This member's `--backup-keep` and `--backup-keep-daily`; None for one that is not given."""

    keep_ms: int | None
    keep_daily_ms: int | None


@dataclass(frozen=True, slots=True)
class LogRotation:
    """When a log file is rotated. 0 means no limit for age and backups."""

    size_bytes_max: int
    age_days_max: int
    backups_max: int
    local_time: bool
    compress: bool


@dataclass(frozen=True, slots=True)
class LogConfig:
    level: LogLevel
    format: LogFormat
    outputs: tuple[str, ...]
    """`stderr`, `stdout` or paths of files, without duplicates. `/dev/null` discards all lines."""
    rotation: LogRotation | None = None


@dataclass(frozen=True, slots=True)
class Config:
    """All supported settings, under the names of etcd's flags."""

    flag_texts: Mapping[str, str] = field(repr=False, compare=False)
    """The settings that a new node may need, by flag, from any source. Paths are absolute."""
    name: str
    data_dir: Path
    datastore_endpoint: str = field(repr=False)
    """URL of the PostgreSQL that holds the log; empty if the member has its own log. It may hold a
    password, so never show it."""
    datastore_schema: str
    datastore_accept_server: str
    listen_client_urls: tuple[Url, ...]
    listen_client_http_urls: tuple[Url, ...]
    """If not empty, these addresses serve HTTP instead of `listen_client_urls`."""
    advertise_client_urls: tuple[Url, ...]
    advertise_client_urls_given: bool
    listen_peer_urls: tuple[Url, ...]
    peer_urls_given: bool
    """A sole member listens for peers only if the address was given."""
    initial_advertise_peer_urls: tuple[Url, ...]
    advertise_peer_urls_given: bool
    listen_metrics_urls: tuple[Url, ...]
    """Additional addresses. The client addresses serve the same pages."""

    initial_cluster: tuple[tuple[str, tuple[Url, ...]], ...]
    initial_cluster_given: bool
    """Without it, the node forms a single-member cluster with a random id."""
    initial_cluster_state: ClusterState
    initial_cluster_state_given: bool
    initial_cluster_token: str
    heartbeat_ms: int
    election_ms: int
    election_given: bool
    """Without it, elections are faster than etcd's, while leases and requests keep etcd's times."""
    pre_vote: bool
    strict_reconfig_check: bool
    max_learners: int
    role_numbers: RoleNumbers
    role_numbers_given: bool
    """The numbers belong to the cluster. Only the first node passes its flags to it."""
    failure_domain: str
    replace_after_s: float
    snapshot_count: int

    quota_backend_bytes: int
    """Never 0, which as a flag means etcd's default. Without a quota it is `NO_QUOTA`."""
    quota_policy: QuotaPolicy
    max_request_bytes: int
    max_txn_ops: int
    auto_compaction: AutoCompaction | None
    wal_bytes_max: int
    batch_interval_s: float
    scrub_interval_s: float
    notify: NotifyConfig | None
    backup: BackupConfig | None
    backup_retention: RetentionFlags
    """Published also without `backup`. `apply.backup_retention` has the retention in force."""
    corrupt_check_time_s: float
    """0 selects an interval automatically, so that the check costs little."""
    self_repair: bool
    setup_for: SetupFor
    kubernetes_down_after_s: float
    """0 or less turns the warning off."""

    watch_progress_notify_interval_s: float
    warning_apply_duration_s: float
    warning_unary_request_duration_s: float

    read_only_without_quorum: WithoutQuorum
    transport: TransportKind
    max_concurrent_streams: int
    max_client_connections: int
    max_client_streams: int
    max_buffer_bytes: int
    max_watch_bytes: int
    grpc_keepalive_min_time_s: float
    grpc_keepalive_interval_s: float
    grpc_keepalive_timeout_s: float
    """For all three, 0 disables it."""
    socket_reuse_port: bool
    socket_reuse_address: bool
    client_tls: ClientTls
    peer_tls: PeerTls
    auth: AuthConfig
    enable_grpc_gateway: bool
    cors: tuple[str, ...]
    host_whitelist: tuple[str, ...]
    """For both, `*` allows everything."""

    metrics: MetricsLevel
    log: LogConfig
    feature_gates: frozenset[str]
    """The feature gates of etcd that are on."""
    dropped_protections: tuple[str, ...] = ()
    """See `kvshim.config.protections`."""

    @property
    def peers_by_flags(self) -> bool:
        """True if flags configure peer TLS or turn it off, so the cluster's CA is not used."""
        is_unencrypted = self.peer_urls_given and not all(url.tls for url in self.listen_peer_urls)
        return self.peer_tls.available or is_unencrypted
