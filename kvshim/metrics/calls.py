"""Metrics of gRPC calls, named as in etcd and go-grpc-middleware.

Independent of any RPC library, so that both transports count alike. The label sets of a method are
resolved once, when the transport is built. Each call then costs a few increments.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Final

from kvshim.base.errors import Code
from kvshim.config.model import MetricsLevel
from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import APPLY_SECONDS, DISK_SECONDS
from kvshim.metrics.tally import BucketCounts, Tally, TallyFamily, TallyHistogramFamily

HANDLING_SECONDS: Final[Sequence[float]] = (
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
)

CODE_LABELS: Final = {
    code: "OK"
    if code is Code.OK
    else "Canceled"
    if code is Code.CANCELLED
    else code.name.title().replace("_", "")
    for code in Code
}
"""Status codes in Go's spelling."""

CLIENT_VERSIONS_MAX: Final = 64
CLIENT_VERSION_LENGTH_MAX: Final = 32
"""Clients choose this label, so its length and the number of its values are limited."""

REQUEST_TYPES: Final = {
    **{f"KV/{name}": name for name in ("Range", "Put", "DeleteRange", "Txn")},
    "KV/Compact": "Compaction",
    **{f"Lease/{name}": name for name in ("LeaseGrant", "LeaseRevoke")},
    "Maintenance/Alarm": "Alarm",
    **{f"Auth/{name}": name for name in ("Authenticate", "AuthEnable", "AuthDisable")},
    **{
        f"Auth/{name}": f"Auth{name}"
        for name in (
            "UserAdd",
            "UserDelete",
            "UserChangePassword",
            "UserGrantRole",
            "UserRevokeRole",
            "RoleAdd",
            "RoleDelete",
            "RoleGrantPermission",
            "RoleRevokePermission",
        )
    },
}
"""etcd's `type` label in the duration metrics, for Range and for requests that use the log."""

_OK: Final = Code.OK
_METHOD_LABELS: Final = ["grpc_type", "grpc_service", "grpc_method"]


class CallKind(Enum):
    """The kind of a call: its name in `grpc_type`, and the coarser one in etcd's own metric."""

    UNARY = ("unary", "unary")
    SERVER_STREAM = ("server_stream", "stream")
    BIDI_STREAM = ("bidi_stream", "stream")

    @property
    def grpc_type(self) -> str:
        return self.value[0]

    @property
    def etcd_type(self) -> str:
        return self.value[1]


class MethodMetrics:
    """The counters of one method. Event loop only."""

    __slots__ = (
        "_calls",
        "_clients",
        "_handled",
        "_handling_seconds",
        "_kind",
        "_labels",
        "_received_messages",
        "_request_seconds",
        "_request_type",
        "_sent_messages",
        "_started",
    )

    def __init__(self, calls: CallMetrics, kind: CallKind, service: str, method: str) -> None:
        self._calls = calls
        self._kind = kind
        self._clients = calls.clients[kind]
        self._labels = (kind.grpc_type, service, method)
        self._started = calls.started.labels(*self._labels)
        self._received_messages = calls.received_messages.labels(*self._labels)
        self._sent_messages = calls.sent_messages.labels(*self._labels)
        self._handled = {
            code: calls.handled.labels(*self._labels, label) for code, label in CODE_LABELS.items()
        }
        self._request_type = REQUEST_TYPES.get(f"{service.rpartition('.')[2]}/{method}")
        self._request_seconds: dict[bool, list[BucketCounts]] = {}
        self._handling_seconds = (
            calls.handling_seconds.labels(*self._labels) if calls.handling_seconds else None
        )

    def call_started(self, client_api_version: str | None) -> None:
        """A call began. `client_api_version` comes from its metadata, if there."""
        self._started.total += 1
        client = self._clients.get(client_api_version)
        if client is None:
            client = self._calls.client(self._kind, client_api_version)
        client.total += 1

    def message_received(self, size_bytes: int) -> None:
        self._received_messages.total += 1
        self._calls.received_bytes.total += size_bytes

    def message_sent(self, size_bytes: int) -> None:
        self._sent_messages.total += 1
        self._calls.sent_bytes.total += size_bytes

    def call_ended(self, code: Code, seconds: float) -> None:
        self._handled[code].total += 1
        if self._request_type is not None:
            succeeded = code is _OK
            request_seconds = self._request_seconds.get(succeeded)
            if request_seconds is None:
                request_seconds = self._calls.requests(self._request_type, succeeded=succeeded)
                self._request_seconds[succeeded] = request_seconds
            for distribution in request_seconds:
                distribution.observe(seconds)
        if self._handling_seconds is not None:
            self._handling_seconds.observe(seconds)


class CallMetrics:
    """The counters of all calls. `method()` gives those of one method."""

    def __init__(self, registry: Registry, level: MetricsLevel) -> None:
        self.started = TallyFamily(
            "grpc_server_started_total",
            "Number of gRPC calls started.",
            _METHOD_LABELS,
            registry=registry,
        )
        self.handled = TallyFamily(
            "grpc_server_handled_total",
            "Number of gRPC calls completed, by status code.",
            [*_METHOD_LABELS, "grpc_code"],
            registry=registry,
        )
        self.received_messages = TallyFamily(
            "grpc_server_msg_received_total",
            "Number of gRPC request messages received.",
            _METHOD_LABELS,
            registry=registry,
        )
        self.sent_messages = TallyFamily(
            "grpc_server_msg_sent_total",
            "Number of gRPC response messages sent.",
            _METHOD_LABELS,
            registry=registry,
        )
        self.received_bytes = TallyFamily(
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes of request messages received from clients.",
            registry=registry,
        ).labels()
        self.sent_bytes = TallyFamily(
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes of response messages sent to clients.",
            registry=registry,
        ).labels()
        self.client_requests = TallyFamily(
            "etcd_server_client_requests_total",
            "Number of client calls, by type and by the API version that the client reports.",
            ["type", "client_api_version"],
            registry=registry,
        )
        self.request_seconds = TallyHistogramFamily(
            "etcd_server_request_duration_seconds",
            "Request latency, by request type.",
            ["type", "success"],
            DISK_SECONDS,
            registry=registry,
        )
        self.range_seconds = TallyHistogramFamily(
            "etcd_server_range_duration_seconds",
            "Latency of Range requests.",
            ["success"],
            APPLY_SECONDS,
            registry=registry,
        )
        self.handling_seconds: TallyHistogramFamily | None = None
        if level is MetricsLevel.EXTENSIVE:
            self.handling_seconds = TallyHistogramFamily(
                "grpc_server_handling_seconds",
                "Duration of gRPC calls, from start to completion.",
                _METHOD_LABELS,
                HANDLING_SECONDS,
                registry=registry,
            )
        self.clients: dict[CallKind, dict[str | None, Tally]] = {kind: {} for kind in CallKind}
        """Counters by the API version that the client reports. Only `client` adds to it."""

    def method(self, kind: CallKind, path: str) -> MethodMetrics:
        """The counters of the method at an HTTP/2 path such as `/etcdserverpb.KV/Range`."""
        service, _, name = path.removeprefix("/").rpartition("/")
        return MethodMetrics(self, kind, service, name)

    def requests(self, kind: str, *, succeeded: bool) -> list[BucketCounts]:
        """The durations of requests of a type, by whether they succeeded."""
        success = "true" if succeeded else "false"
        found = [self.request_seconds.labels(kind, success)]
        return [*found, self.range_seconds.labels(success)] if kind == "Range" else found

    def client(self, kind: CallKind, version: str | None) -> Tally:
        """Return the call counter for the API version that a client reports."""
        if version is not None and len(version) > CLIENT_VERSION_LENGTH_MAX:
            return self.client_requests.labels(kind.etcd_type, "other")
        if sum(map(len, self.clients.values())) >= CLIENT_VERSIONS_MAX:
            return self.client_requests.labels(kind.etcd_type, "other")
        counter = self.client_requests.labels(kind.etcd_type, version or "unknown")
        self.clients[kind][version] = counter
        return counter
