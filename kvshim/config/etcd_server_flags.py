"""The flags of etcd 3.7 in its sections Member and Clustering, in the order of etcd's help.

Pure data. Names, kinds and defaults are etcd's, help and notes are kvshim's. A conformance test
compares this table with the flags of the real etcd.
"""

from kvshim.config.flag import Disposition, Flag, Kind, Passing, Section

_O, _A, _R = Disposition.SUPPORTED, Disposition.ACCEPTED, Disposition.REFUSED
_M, _C = Section.MEMBER, Section.CLUSTERING

_FIXED = "this timing is not configurable"
_NO_BBOLT = "it tunes bbolt, which kvshim does not use"
NO_DISCOVERY = "kvshim has no discovery: list the members in --initial-cluster"
_NO_FALLBACK = "kvshim has no proxy mode to fall back to: remove the flag"
NO_DISCOVERY_TUNING = "kvshim does not support discovery"

# fmt: off
MEMBER: tuple[Flag, ...] = (
    Flag(_M, "name", Kind.STRING, "default", _O, Passing.MACHINE, "Name of this member."),
    Flag(
        _M, "data-dir", Kind.STRING, "", _O, Passing.MACHINE,
        "Path to the data directory. Default <name>.kvshim, or <name>.etcd if only that exists.",
    ),
    Flag(
        _M, "wal-dir", Kind.STRING, "", _A, Passing.NEVER, "Directory of etcd's write-ahead log.",
        "the log is always stored in --data-dir",
    ),
    Flag(
        _M, "snapshot-count", Kind.UINT64, "10000", _A, Passing.NEVER,
        "Number of commits between snapshots.",
        "the log is truncated continuously, and needs no snapshot for that",
    ),
    Flag(
        _M, "heartbeat-interval", Kind.UINT, "100", _O, Passing.CLUSTER,
        "Milliseconds between heartbeats of the leader.",
    ),
    Flag(
        _M, "election-timeout", Kind.UINT, "1000", _O, Passing.CLUSTER,
        "Milliseconds without a heartbeat before an election starts. Slow links extend it. Unset,"
        " elections start after 500, or later on slow disks, while request timeouts, leases and"
        " streams that require a leader use 1000. A higher value also extends the timeouts of peer"
        " connections.",
    ),
    Flag(
        _M, "initial-election-tick-advance", Kind.BOOL, "true", _A, Passing.NEVER,
        "Shorten the wait for the first election.", _FIXED,
    ),
    Flag(
        _M, "listen-peer-urls", Kind.URLS, "http://localhost:2380", _O, Passing.MACHINE,
        "URLs to listen on for peer traffic. A single node without peer flags opens no peer port"
        " until you add a node.",
    ),
    Flag(
        _M, "listen-client-urls", Kind.URLS, "http://127.0.0.1:2379", _O, Passing.WITH_TLS,
        "URLs to listen on for client traffic.",
    ),
    Flag(
        _M, "listen-client-http-urls", Kind.URLS, "", _O, Passing.MACHINE,
        "URLs to listen on for client HTTP traffic; --listen-client-urls then serves only gRPC.",
    ),
    Flag(
        _M, "max-snapshots", Kind.UINT, "5", _A, Passing.NEVER, "Snapshot files to keep.",
        "kvshim keeps no snapshot files; in etcd --max-snapshots is deprecated in 3.6 and will be"
        " decommissioned in 3.8",
    ),
    Flag(
        _M, "max-wals", Kind.UINT, "5", _A, Passing.NEVER, "Write-ahead log files to keep.",
        "the log's entries are in one file, raft.db-entries, whose space is reused",
    ),
    Flag(
        _M, "memory-mlock", Kind.BOOL, "false", _A, Passing.NEVER,
        "Pin the pages of the store in memory.",
        "SQLite relies on the operating system's page cache",
    ),
    Flag(
        _M, "quota-backend-bytes", Kind.INT64, "0", _O, Passing.CLUSTER,
        "Store size above which writes are restricted. 0 means 2 GiB; a negative value"
        " disables the quota.",
    ),
    Flag(
        _M, "backend-bbolt-freelist-type", Kind.STRING, "", _A, Passing.NEVER,
        "Type of bbolt's freelist: array or map.", _NO_BBOLT,
    ),
    Flag(
        _M, "backend-batch-interval", Kind.DURATION, "0s", _O, Passing.CLUSTER,
        "Maximum time between commits of the store, from 1s to 5m; other values mean the nearest"
        " of these. Kubernetes' Leases can wait longer. A longer interval writes less. Every write"
        " is still synced to the log.",
    ),
    Flag(
        _M, "backend-batch-limit", Kind.INT, "0", _A, Passing.NEVER,
        "Maximum operations between bbolt commits.", _NO_BBOLT,
    ),
    Flag(
        _M, "max-txn-ops", Kind.UINT, "128", _O, Passing.CLUSTER,
        "Maximum operations in a transaction.",
    ),
    Flag(
        _M, "max-request-bytes", Kind.UINT, "1572864", _O, Passing.CLUSTER,
        "Maximum size of a client request. The log accepts up to 56 MiB.",
    ),
    Flag(
        _M, "max-concurrent-streams", Kind.UINT32, "4294967295", _O, Passing.CLUSTER,
        "Maximum concurrent streams per client connection; 0 leaves only the limit of"
        " --max-client-streams.",
    ),
    Flag(
        _M, "grpc-keepalive-min-time", Kind.DURATION, "5s", _O, Passing.CLUSTER,
        "Minimum interval between a client's keepalive pings.",
    ),
    Flag(
        _M, "grpc-keepalive-interval", Kind.DURATION, "2h0m0s", _O, Passing.CLUSTER,
        "Idle time before the server pings a client. 0 means 2h, with a timeout of 20s.",
    ),
    Flag(
        _M, "grpc-keepalive-timeout", Kind.DURATION, "20s", _O, Passing.CLUSTER,
        "Time to wait for a ping's reply before closing the connection. 0 means 20s, with an"
        " interval of 2h.",
    ),
    Flag(
        _M, "socket-reuse-port", Kind.BOOL, "false", _O, Passing.MACHINE,
        "Set SO_REUSEPORT on listening sockets.",
    ),
    Flag(
        _M, "socket-reuse-address", Kind.BOOL, "false", _O, Passing.NEVER,
        "Set SO_REUSEADDR on listening sockets. It is always set, as in etcd.",
    ),
    Flag(
        _M, "enable-grpc-gateway", Kind.BOOL, "true", _O, Passing.CLUSTER,
        "Serve the API as JSON over HTTP too.",
    ),
    Flag(
        _M, "raft-read-timeout", Kind.DURATION, "5s", _A, Passing.NEVER,
        "Read timeout between peers.", _FIXED,
    ),
    Flag(
        _M, "raft-write-timeout", Kind.DURATION, "5s", _A, Passing.NEVER,
        "Write timeout between peers.", _FIXED,
    ),
    Flag(
        _M, "feature-gates", Kind.GATES, "", _O, Passing.NEVER,
        "etcd's feature gates, as Name=true,Other=false. See kvshim help manual configuration.",
    ),
    Flag(
        _M, "config-file", Kind.STRING, "", _O, Passing.NEVER,
        "Read all settings from this YAML file, ignoring other flags and the environment.",
    ),
    Flag(_M, "version", Kind.BOOL, "false", _O, Passing.NEVER, "Print the version and exit."),
)


def _discovery(name: str, kind: Kind, help_: str) -> Flag:
    return Flag(_C, name, kind, "", _R, Passing.NEVER, help_, NO_DISCOVERY)


def _tuning(name: str, kind: Kind, default: str, help_: str) -> Flag:
    return Flag(_C, name, kind, default, _A, Passing.NEVER, help_, NO_DISCOVERY_TUNING)


CLUSTERING: tuple[Flag, ...] = (
    Flag(
        _C, "initial-advertise-peer-urls", Kind.URLS, "http://localhost:2380", _O, Passing.MACHINE,
        "Peer URLs of this member to advertise to the cluster.",
    ),
    Flag(
        _C, "initial-cluster", Kind.STRING, "default=http://localhost:2380", _O, Passing.NEVER,
        "Members of a new cluster, as name=URL pairs. Must be the same on all of them.",
    ),
    Flag(
        _C, "initial-cluster-state", Kind.CHOICE, "new", _O, Passing.NEVER,
        "'new' to create a cluster, 'existing' to join one. 'auto' joins by itself, or creates one"
        " if all members are empty; 'auto-join' never creates one. Ignored once the member has"
        " data.",
        choices=("new", "existing", "auto", "auto-join"),
    ),
    Flag(
        _C, "initial-cluster-token", Kind.STRING, "etcd-cluster", _O, Passing.NEVER,
        "Token from which a new cluster's IDs are derived, to tell clusters apart.",
    ),
    Flag(
        _C, "advertise-client-urls", Kind.URLS, "http://127.0.0.1:2379", _O, Passing.MACHINE,
        "Client URLs of this member to advertise to clients.",
    ),
    _discovery("discovery-token", Kind.STRING, "Token of a discovery service."),
    _discovery("discovery-endpoints", Kind.STRINGS, "Endpoints of a discovery service."),
    _tuning("discovery-dial-timeout", Kind.DURATION, "2s", "Discovery: dial timeout."),
    _tuning("discovery-request-timeout", Kind.DURATION, "5s", "Discovery: request timeout."),
    _tuning("discovery-keepalive-time", Kind.DURATION, "2s", "Discovery: ping interval."),
    _tuning("discovery-keepalive-timeout", Kind.DURATION, "6s", "Discovery: ping timeout."),
    _tuning("discovery-insecure-transport", Kind.BOOL, "true", "Discovery: disable TLS."),
    _tuning(
        "discovery-insecure-skip-tls-verify", Kind.BOOL, "false",
        "Discovery: trust any certificate.",
    ),
    _tuning("discovery-cert", Kind.STRING, "", "Discovery: client certificate."),
    _tuning("discovery-key", Kind.STRING, "", "Discovery: client key."),
    _tuning("discovery-cacert", Kind.STRING, "", "Discovery: trusted CA."),
    _tuning("discovery-user", Kind.STRING, "", "Discovery: user name."),
    _tuning("discovery-password", Kind.STRING, "", "Discovery: password."),
    Flag(
        _C, "discovery-fallback", Kind.CHOICE, "exit", _R, Passing.NEVER,
        "What to do if discovery fails.", _NO_FALLBACK, ("exit", "proxy"),
    ),
    _discovery("discovery-srv", Kind.STRING, "DNS domain whose SRV records name members."),
    _tuning("discovery-srv-name", Kind.STRING, "", "Suffix of the SRV service's name."),
    Flag(
        _C, "strict-reconfig-check", Kind.BOOL, "true", _O, Passing.CLUSTER,
        "Reject membership changes that would cause a loss of quorum.",
    ),
    Flag(
        _C, "pre-vote", Kind.BOOL, "true", _A, Passing.NEVER,
        "Use Raft's pre-vote phase before an election.", "pre-vote is always enabled",
    ),
    Flag(
        _C, "auto-compaction-retention", Kind.STRING, "0", _O, Passing.CLUSTER,
        "History to keep in automatic compaction: hours, a duration, or a number of revisions. 0"
        " disables it.",
    ),
    Flag(
        _C, "auto-compaction-mode", Kind.STRING, "periodic", _O, Passing.CLUSTER,
        "Unit of the retention: 'periodic' for time, 'revision' for a number of revisions.",
    ),
    Flag(
        _C, "v2-deprecation", Kind.CHOICE, "", _A, Passing.NEVER,
        "Stage of the removal of API version 2.",
        "kvshim has no v2 API; in etcd --v2-deprecation is deprecated and scheduled for removal in"
        " v3.8. The default value is enforced, ignoring user input",
        ("not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"),
    ),
)
