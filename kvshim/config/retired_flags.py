"""Flags that etcd 3.5 or 3.6 had and 3.7 lacks. Older manifests still pass them.

Pure data. A retired flag has a new name, or was replaced by a feature gate, or was removed: then it
is accepted with a warning or refused, like any other flag.
"""

from dataclasses import dataclass

from kvshim.config.etcd_server_flags import NO_DISCOVERY, NO_DISCOVERY_TUNING
from kvshim.config.flag import Disposition, Flag, Kind, Passing, Section


@dataclass(frozen=True, slots=True)
class RetiredFlag:
    """A retired flag, and the flag (`successor`) or the feature gate (`gate`) that replaces it."""

    flag: Flag
    successor: str | None = None
    gate: str | None = None


def _renamed(name: str, kind: Kind, default: str = "") -> RetiredFlag:
    successor = name.removeprefix("experimental-")
    row = Flag(
        Section.RETIRED, name, kind, default, Disposition.SUPPORTED, Passing.NEVER,
        f"Now --{successor}.", f"it was renamed to --{successor}",
    )  # fmt: skip
    return RetiredFlag(row, successor=successor)


def _gated(name: str, gate: str, default: str = "false") -> RetiredFlag:
    row = Flag(
        Section.RETIRED, name, Kind.BOOL, default, Disposition.SUPPORTED, Passing.NEVER,
        f"Now --feature-gates={gate}.", f"it was replaced by --feature-gates={gate}=<bool>",
    )  # fmt: skip
    return RetiredFlag(row, gate=gate)


def _refused(name: str, kind: Kind, default: str, note: str) -> RetiredFlag:
    help_ = "Removed from etcd."
    return RetiredFlag(
        Flag(Section.RETIRED, name, kind, default, Disposition.REFUSED, Passing.NEVER, help_, note)
    )


def _accepted(name: str, kind: Kind, default: str, note: str) -> RetiredFlag:
    help_ = "Removed from etcd."
    return RetiredFlag(
        Flag(Section.RETIRED, name, kind, default, Disposition.ACCEPTED, Passing.NEVER, help_, note)
    )


_NO_V2 = "kvshim has no v2 API: remove the flag and use the v3 API"
_NO_PROXY = "kvshim has no proxy mode: remove the flag, and point clients directly at the nodes"
_NO_PROXY_TUNING = "kvshim has no proxy mode"

RETIRED: tuple[RetiredFlag, ...] = (
    _gated("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    _gated("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    _gated("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    _gated("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    _gated(
        "experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer", "true"
    ),
    _gated("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    _gated("experimental-set-member-localaddr", "SetMemberLocalAddr"),
    _renamed("experimental-corrupt-check-time", Kind.DURATION, "0s"),
    _renamed("experimental-compact-hash-check-time", Kind.DURATION, "1m0s"),
    _renamed("experimental-compaction-batch-limit", Kind.INT, "0"),
    _renamed("experimental-compaction-sleep-interval", Kind.DURATION, "0s"),
    _renamed("experimental-watch-progress-notify-interval", Kind.DURATION, "0s"),
    _renamed("experimental-warning-apply-duration", Kind.DURATION, "100ms"),
    _renamed("experimental-warning-unary-request-duration", Kind.DURATION, "300ms"),
    _renamed("experimental-downgrade-check-time", Kind.DURATION, "5s"),
    _renamed("experimental-memory-mlock", Kind.BOOL, "false"),
    _renamed("experimental-bootstrap-defrag-threshold-megabytes", Kind.UINT, "0"),
    _renamed("experimental-max-learners", Kind.INT, "1"),
    _renamed("experimental-snapshot-catchup-entries", Kind.UINT64, "5000"),
    _renamed("experimental-peer-skip-client-san-verification", Kind.BOOL, "false"),
    _renamed("experimental-enable-distributed-tracing", Kind.BOOL, "false"),
    _renamed("experimental-distributed-tracing-address", Kind.STRING, "localhost:4317"),
    _renamed("experimental-distributed-tracing-service-name", Kind.STRING, "etcd"),
    _renamed("experimental-distributed-tracing-instance-id", Kind.STRING),
    _renamed("experimental-distributed-tracing-sampling-rate", Kind.INT, "0"),
    _refused("experimental-enable-v2v3", Kind.STRING, "", _NO_V2),
    _accepted("enable-v2", Kind.BOOL, "false", "API version 2 is not served, as in etcd 3.7"),
    _refused("discovery", Kind.STRING, "", NO_DISCOVERY),
    _accepted("discovery-proxy", Kind.STRING, "", NO_DISCOVERY_TUNING),
    _refused("proxy", Kind.STRING, "off", _NO_PROXY),
    _accepted("proxy-failure-wait", Kind.UINT, "5000", _NO_PROXY_TUNING),
    _accepted("proxy-refresh-interval", Kind.UINT, "30000", _NO_PROXY_TUNING),
    _accepted("proxy-dial-timeout", Kind.UINT, "1000", _NO_PROXY_TUNING),
    _accepted("proxy-write-timeout", Kind.UINT, "5000", _NO_PROXY_TUNING),
    _accepted("proxy-read-timeout", Kind.UINT, "0", _NO_PROXY_TUNING),
)  # fmt: skip
