"""Flags that etcd lacks. None is required: every etcd command line is complete.

Pure data. Their variables are KVSHIM_*, and their config file keys are their names.
"""

from __future__ import annotations

from kvshim.config.datastore_url import SCHEMA_DEFAULT
from kvshim.config.flag import Disposition, Flag, Kind, Section
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT

EXTRAS: tuple[Flag, ...] = (
    Flag(
        Section.KVSHIM,
        "transport",
        Kind.CHOICE,
        "http2",
        Disposition.SUPPORTED,
        "gRPC implementation that serves clients.",
        choices=("http2", "grpcio"),
    ),
    Flag(
        Section.KVSHIM,
        "max-client-connections",
        Kind.UINT,
        "20000",
        Disposition.SUPPORTED,
        "Maximum number of client connections; fewer if the limit of open files is lower.",
    ),
    Flag(
        Section.KVSHIM,
        "max-client-streams",
        Kind.UINT,
        "50000",
        Disposition.SUPPORTED,
        "Maximum number of open calls and streams of all clients together.",
    ),
    Flag(
        Section.KVSHIM,
        "max-buffer-bytes",
        Kind.INT64,
        str(512 * 1024 * 1024),
        Disposition.SUPPORTED,
        "Memory limit for requests and responses in transit. The same limit applies separately to"
        " writes waiting for the log.",
    ),
    Flag(
        Section.KVSHIM,
        "max-watch-bytes",
        Kind.INT64,
        str(512 * 1024 * 1024),
        Disposition.SUPPORTED,
        "Memory limit for watches: half for watchers, half for unsent events.",
    ),
    Flag(
        Section.KVSHIM,
        "max-pending-logins",
        Kind.UINT,
        "1024",
        Disposition.SUPPORTED,
        "Maximum number of logins waiting for a password check.",
    ),
    Flag(
        Section.KVSHIM,
        "datastore-endpoint",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "Run as a front end that stores its log in this PostgreSQL database:"
        " postgresql://USER@HOST/DATABASE. Data is only as durable as the database. The URL may"
        " contain a password, except on the command line.",
    ),
    Flag(
        Section.KVSHIM,
        "datastore-endpoint-file",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "File that holds the URL for --datastore-endpoint, which may include a password.",
    ),
    Flag(
        Section.KVSHIM,
        "datastore-schema",
        Kind.STRING,
        SCHEMA_DEFAULT,
        Disposition.SUPPORTED,
        "PostgreSQL schema of this cluster's tables. Clusters that share a database need one each.",
    ),
    Flag(
        Section.KVSHIM,
        "datastore-accept-server",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "Use the PostgreSQL server with this id once, although a newer timeline has been seen. The"
        " error that refuses the server prints its id.",
    ),
    Flag(
        Section.KVSHIM,
        "client-tls",
        Kind.BOOL,
        "false",
        Disposition.SUPPORTED,
        "Serve https:// clients with certificates from the cluster's own CA, and require client"
        " certificates. Issue those with `kvshim certs client`.",
    ),
    Flag(
        Section.KVSHIM,
        "voters",
        Kind.UINT,
        str(ROLE_NUMBERS_DEFAULT.voters),
        Disposition.SUPPORTED,
        "Number of voters among members added with `kvshim join`; must be odd. Set it on the first"
        " node, and change it later with `kvshim roles`.",
    ),
    Flag(
        Section.KVSHIM,
        "standbys",
        Kind.UINT,
        str(ROLE_NUMBERS_DEFAULT.standbys),
        Disposition.SUPPORTED,
        "Number of standbys, which hold the data and replace failed voters. Further members are"
        " spares. Set and changed like --voters.",
    ),
    Flag(
        Section.KVSHIM,
        "failure-domain",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "Rack or zone of this member. Voters and standbys are spread across failure domains.",
    ),
    Flag(
        Section.KVSHIM,
        "replace-after",
        Kind.DURATION,
        "30s",
        Disposition.SUPPORTED,
        "Time that a member may be unreachable before its role is given to another.",
    ),
    Flag(
        Section.KVSHIM,
        "self-repair",
        Kind.BOOL,
        "true",
        Disposition.SUPPORTED,
        "Repair this member's damaged or missing files automatically, if that loses no write.",
    ),
    Flag(
        Section.KVSHIM,
        "quota-policy",
        Kind.CHOICE,
        "auto",
        Disposition.SUPPORTED,
        "What to do at the quota. reserve compacts old history, then refuses only the resources"
        " that fill the store; etcd raises NOSPACE at once; auto is reserve if Kubernetes uses the"
        " store.",
        choices=("auto", "reserve", "etcd"),
    ),
    Flag(
        Section.KVSHIM,
        "read-only-without-quorum",
        Kind.CHOICE,
        "nothing",
        Disposition.SUPPORTED,
        "What to serve without quorum, besides serializable reads. stale-reads answers gets and"
        " lists from the local store, which may be out of date.",
        choices=("nothing", "stale-reads"),
    ),
    Flag(
        Section.KVSHIM,
        "backup-to",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "Destination of continuous backups: a directory, or an s3://, gs:// or az:// URL.",
    ),
    Flag(
        Section.KVSHIM,
        "backup-key-file",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "File with the key that encrypts backups: the output of age-keygen, or a passphrase.",
    ),
    Flag(
        Section.KVSHIM,
        "backup-copy-interval",
        Kind.DURATION,
        "1h",
        Disposition.SUPPORTED,
        "Time between full backups.",
    ),
    Flag(
        Section.KVSHIM,
        "backup-send-interval",
        Kind.DURATION,
        "4s",
        Disposition.SUPPORTED,
        "Time between uploads of changes. A longer one costs less, but more writes can be lost.",
    ),
    Flag(
        Section.KVSHIM,
        "backup-keep",
        Kind.DURATION,
        "168h",
        Disposition.SUPPORTED,
        "Retention period for point-in-time restore. The longest set on any member applies.",
    ),
    Flag(
        Section.KVSHIM,
        "backup-keep-daily",
        Kind.DURATION,
        "744h",
        Disposition.SUPPORTED,
        "Retention period for daily full backups; 0 for none. The longest set applies.",
    ),
    Flag(
        Section.KVSHIM,
        "notify-file",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "File of Apprise URLs, one on each line, that are told about problems and repairs.",
    ),
    Flag(
        Section.KVSHIM,
        "notify-delay",
        Kind.DURATION,
        "5m",
        Disposition.SUPPORTED,
        "Time that a problem must last before it is sent. Make it longer than a reboot.",
    ),
    Flag(
        Section.KVSHIM,
        "heartbeat-url-file",
        Kind.STRING,
        "",
        Disposition.SUPPORTED,
        "File with a URL to call every minute while the cluster can write.",
    ),
    Flag(
        Section.KVSHIM,
        "scrub-interval",
        Kind.DURATION,
        "24h",
        Disposition.SUPPORTED,
        "Time between scans of all stored data for disk corruption; at least 1s.",
    ),
    Flag(
        Section.KVSHIM,
        "wal-bytes-max",
        Kind.INT64,
        str(64 * 1024 * 1024),
        Disposition.SUPPORTED,
        "Size of the store's WAL above which writes pause until a checkpoint has reset it.",
    ),
)
