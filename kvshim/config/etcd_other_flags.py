"""The flags of etcd 3.7 in its sections Security to Unsafe, in the order of etcd's help.

Pure data. Names, kinds and defaults are etcd's, help and notes are kvshim's. A conformance test
compares this table with the flags of the real etcd.
"""

from kvshim.config.flag import Disposition, Flag, Kind, Passing, Section

_O, _A, _R = Disposition.SUPPORTED, Disposition.ACCEPTED, Disposition.REFUSED
_S, _L, _T, _F, _U = (
    Section.SECURITY, Section.LOGGING, Section.TRACING, Section.FEATURES, Section.UNSAFE
)  # fmt: skip

_ALWAYS_COMPARED = "compaction hashes are always compared, every few seconds"
_FIXED = "this limit is not configurable"
_NO_DOWNGRADE = "going back to an earlier kvshim needs no `etcdctl downgrade`"
_NO_TRACING = "kvshim does not export traces"
_OWN_PACE = "compaction adjusts its own pace"

DEFAULT_ROTATION = (
    '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'
)

# fmt: off
SECURITY: tuple[Flag, ...] = (
    Flag(_S, "cert-file", Kind.STRING, "", _O, Passing.WITH_TLS, "Server certificate for clients."),
    Flag(_S, "key-file", Kind.STRING, "", _O, Passing.WITH_TLS, "Key of --cert-file."),
    Flag(
        _S, "client-cert-auth", Kind.BOOL, "false", _O, Passing.WITH_TLS,
        "Require client certificates signed by --trusted-ca-file.",
    ),
    Flag(
        _S, "client-cert-file", Kind.STRING, "", _A, Passing.NEVER,
        "Client certificate of etcd's JSON gateway.",
        "kvshim's gateway runs in-process and needs no certificate",
    ),
    Flag(
        _S, "client-key-file", Kind.STRING, "", _A, Passing.NEVER, "Key of --client-cert-file.",
        "kvshim's gateway runs in-process and needs no certificate",
    ),
    Flag(
        _S, "client-crl-file", Kind.STRING, "", _O, Passing.WITH_TLS,
        "Revocation list for client certificates.",
    ),
    Flag(
        _S, "client-cert-allowed-hostname", Kind.STRINGS, "", _O, Passing.WITH_TLS,
        "Allowed host names in client certificates.",
    ),
    Flag(
        _S, "trusted-ca-file", Kind.STRING, "", _O, Passing.WITH_TLS,
        "CA that signs client certificates. Setting it makes them mandatory.",
    ),
    Flag(
        _S, "auto-tls", Kind.BOOL, "false", _O, Passing.WITH_TLS,
        "Serve clients with a self-signed certificate, generated at the first start.",
    ),
    Flag(_S, "peer-cert-file", Kind.STRING, "", _O, Passing.NEVER, "Server certificate for peers."),
    Flag(_S, "peer-key-file", Kind.STRING, "", _O, Passing.NEVER, "Key of --peer-cert-file."),
    Flag(
        _S, "peer-client-cert-auth", Kind.BOOL, "false", _O, Passing.NEVER,
        "Require peer certificates.",
    ),
    Flag(
        _S, "peer-client-cert-file", Kind.STRING, "", _O, Passing.NEVER,
        "Certificate for outgoing peer connections. Default --peer-cert-file.",
    ),
    Flag(
        _S, "peer-client-key-file", Kind.STRING, "", _O, Passing.NEVER,
        "Key of --peer-client-cert-file.",
    ),
    Flag(
        _S, "peer-trusted-ca-file", Kind.STRING, "", _O, Passing.NEVER,
        "CA that signs peer certificates.",
    ),
    Flag(
        _S, "peer-cert-allowed-cn", Kind.STRINGS, "", _O, Passing.NEVER,
        "Allowed common names in peer certificates.",
    ),
    Flag(
        _S, "peer-cert-allowed-hostname", Kind.STRINGS, "", _O, Passing.NEVER,
        "Allowed host names in peer certificates.",
    ),
    Flag(
        _S, "peer-auto-tls", Kind.BOOL, "false", _O, Passing.NEVER,
        "Serve peers with a self-signed certificate, generated at the first start.",
    ),
    Flag(
        _S, "self-signed-cert-validity", Kind.UINT, "1", _O, Passing.CLUSTER,
        "Validity of self-signed certificates, in years.",
    ),
    Flag(
        _S, "peer-crl-file", Kind.STRING, "", _O, Passing.NEVER,
        "Revocation list for peer certificates.",
    ),
    Flag(
        _S, "peer-skip-client-san-verification", Kind.BOOL, "false", _A, Passing.NEVER,
        "Do not check the names in peers' client certificates.",
        "a connecting peer's address is never checked against its certificate",
    ),
    Flag(
        _S, "cipher-suites", Kind.STRINGS, "", _O, Passing.WITH_TLS,
        "TLS 1.2 cipher suites, by Go's names, in order of preference.",
    ),
    Flag(
        _S, "cors", Kind.ORIGINS, "", _O, Passing.CLUSTER,
        "Origins of web pages that may use the API, such as https://example.com:443; * allows all.",
    ),
    Flag(
        _S, "host-whitelist", Kind.STRINGS, "*", _O, Passing.MACHINE,
        "Allowed Host headers in client HTTP requests without TLS; * allows all.",
    ),
    Flag(
        _S, "tls-min-version", Kind.STRING, "TLS1.2", _O, Passing.WITH_TLS,
        "Minimum version: TLS1.2 or TLS1.3.",
    ),
    Flag(
        _S, "tls-max-version", Kind.STRING, "", _O, Passing.WITH_TLS,
        "Maximum TLS version; by default the newest.",
    ),
)

AUTH: tuple[Flag, ...] = (
    Flag(
        Section.AUTH, "auth-token", Kind.STRING, "simple", _O, Passing.MACHINE,
        "Token type: 'simple', or 'jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m'.",
    ),
    Flag(
        Section.AUTH, "bcrypt-cost", Kind.UINT, "10", _O, Passing.CLUSTER,
        "bcrypt cost of password hashes, 4 to 31. Each step doubles the time.",
    ),
    Flag(
        Section.AUTH, "auth-token-ttl", Kind.UINT, "300", _O, Passing.CLUSTER,
        "Seconds until an unused simple token expires.",
    ),
)

MONITORING: tuple[Flag, ...] = (
    Flag(
        Section.MONITORING, "enable-pprof", Kind.BOOL, "false", _A, Passing.NEVER,
        "Serve profiles of the Go runtime.", "there is no Go runtime to profile",
    ),
    Flag(
        Section.MONITORING, "metrics", Kind.STRING, "basic", _O, Passing.CLUSTER,
        "Level of detail: 'basic', or 'extensive' to add histograms of gRPC calls.",
    ),
    Flag(
        Section.MONITORING, "listen-metrics-urls", Kind.URLS, "", _O, Passing.MACHINE,
        "Additional URLs to serve /metrics, /health, /livez, /readyz and /version on.",
    ),
)

LOGGING: tuple[Flag, ...] = (
    Flag(
        _L, "logger", Kind.STRING, "zap", _O, Passing.NEVER,
        "Must be 'zap'; logs use its field names.",
    ),
    Flag(
        _L, "log-outputs", Kind.STRINGS, "default", _O, Passing.MACHINE,
        "Log destinations: stderr, stdout, default (stderr) or file paths.",
    ),
    Flag(
        _L, "log-level", Kind.STRING, "info", _O, Passing.CLUSTER,
        "Minimum log level: debug, info, warn, error, panic or fatal.",
    ),
    Flag(
        _L, "log-format", Kind.STRING, "json", _O, Passing.CLUSTER,
        "'json', or the more readable 'console'.",
    ),
    Flag(
        _L, "enable-log-rotation", Kind.BOOL, "false", _O, Passing.MACHINE,
        "Rotate the log file; --log-outputs must name exactly one.",
    ),
    Flag(
        _L, "log-rotation-config-json", Kind.STRING, DEFAULT_ROTATION, _O, Passing.MACHINE,
        "When to rotate: maxsize (MB), maxage (days), maxbackups, localtime, compress.",
    ),
    Flag(
        _L, "warning-unary-request-duration", Kind.DURATION, "300ms", _O, Passing.CLUSTER,
        "Log a warning for requests that take longer than this.",
    ),
)

TRACING: tuple[Flag, ...] = (
    Flag(
        _T, "enable-distributed-tracing", Kind.BOOL, "false", _A, Passing.NEVER,
        "Export traces.", _NO_TRACING,
    ),
    Flag(
        _T, "distributed-tracing-address", Kind.STRING, "localhost:4317", _A, Passing.NEVER,
        "Collector of traces.", _NO_TRACING,
    ),
    Flag(
        _T, "distributed-tracing-service-name", Kind.STRING, "etcd", _A, Passing.NEVER,
        "Name of the service in traces.", _NO_TRACING,
    ),
    Flag(
        _T, "distributed-tracing-instance-id", Kind.STRING, "", _A, Passing.NEVER,
        "Name of the member in traces.", _NO_TRACING,
    ),
    Flag(
        _T, "distributed-tracing-sampling-rate", Kind.INT, "0", _A, Passing.NEVER,
        "Samples per million spans.", _NO_TRACING,
    ),
)

FEATURES: tuple[Flag, ...] = (
    Flag(
        _F, "corrupt-check-time", Kind.DURATION, "0s", _O, Passing.CLUSTER,
        "Time between full comparisons of members' data. 0 means 10m, or longer for a large store.",
    ),
    Flag(
        _F, "compact-hash-check-time", Kind.DURATION, "1m0s", _A, Passing.NEVER,
        "Time between comparisons of members' compaction hashes.", _ALWAYS_COMPARED,
    ),
    Flag(
        _F, "compaction-batch-limit", Kind.INT, "0", _A, Passing.NEVER,
        "Revisions deleted per compaction batch.", _OWN_PACE,
    ),
    Flag(
        _F, "compaction-sleep-interval", Kind.DURATION, "0s", _A, Passing.NEVER,
        "Pause between compaction batches.", _OWN_PACE,
    ),
    Flag(
        _F, "watch-progress-notify-interval", Kind.DURATION, "0s", _O, Passing.CLUSTER,
        "Time between progress notifications to idle watches. 0 means 10m.",
    ),
    Flag(
        _F, "warning-apply-duration", Kind.DURATION, "100ms", _O, Passing.CLUSTER,
        "Log a warning for applies and reads that take longer than this.",
    ),
    Flag(
        _F, "bootstrap-defrag-threshold-megabytes", Kind.UINT, "0", _A, Passing.NEVER,
        "Defragment at startup if that frees at least this many megabytes.",
        "Skipping defragmentation: free pages return to the disk automatically",
    ),
    Flag(
        _F, "max-learners", Kind.INT, "1", _O, Passing.CLUSTER,
        "Maximum number of learners added with etcdctl. Set the same value on all members.",
    ),
    Flag(
        _F, "downgrade-check-time", Kind.DURATION, "5s", _A, Passing.NEVER,
        "Time between checks for a downgrade of the cluster.", _NO_DOWNGRADE,
    ),
    Flag(
        _F, "snapshot-catchup-entries", Kind.UINT64, "5000", _A, Passing.NEVER,
        "Log entries kept for slow followers.", _FIXED,
    ),
)

UNSAFE: tuple[Flag, ...] = (
    Flag(
        _U, "force-new-cluster", Kind.BOOL, "false", _R, Passing.NEVER,
        "Force a new single-member cluster from this member's data.",
        "stop the node, run kvshim recover --from-this-node, then start it without this flag",
    ),
    Flag(
        _U, "unsafe-no-fsync", Kind.BOOL, "false", _A, Passing.NEVER, "Disable fsync.",
        "kvshim always syncs the log before it acknowledges a write",
    ),
)

_NO_LONGER = "it is obsolete since etcd 2, and etcd ignores it too"

IGNORED: tuple[Flag, ...] = tuple(
    Flag(
        Section.RETIRED, name, Kind.IGNORED, "", _A, Passing.NEVER,
        "Obsolete flag of etcd 0.4.", _NO_LONGER,
    )
    for name in (
        "cluster-active-size",
        "cluster-remove-delay",
        "cluster-sync-interval",
        "config",
        "force",
        "max-result-buffer",
        "max-retry-attempts",
        "peer-heartbeat-interval",
        "peer-election-timeout",
        "retry-interval",
        "snapshot",
        "v",
        "vv",
        "test.coverprofile",
        "test.outputdir",
    )
)
