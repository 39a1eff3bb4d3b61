"""One member of a cluster under test: a real process, its directory, ports and signals.

A `Member` owns its process. Names and ports never change, so a restarted member is the same one.
Called from the test's thread.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.launcher import Launcher
from tests.support.process import STOP_SECONDS_MAX

STATUS_SECONDS_MAX = 2.0
CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
]


@dataclass(slots=True)
class Member(Launcher):
    """A member with four ports. `announced_port` is the proxy's, or the member's own."""

    kind: Kind
    name: str
    directory: Path
    client_port: int
    peer_port: int
    announced_port: int
    metrics_port: int
    flags: Sequence[str] = ()
    program: Sequence[str] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    """Variables in addition to the test's own."""
    host: str = "127.0.0.1"
    launcher: Sequence[str] = ()
    paused: bool = False
    peer_scheme: str = "http"

    @property
    def peer_url(self) -> str:
        return f"{self.peer_scheme}://{self.host}:{self.announced_port}"

    def command(self, initial_cluster: str, state: str) -> list[str]:
        peer_flags = {
            "listen-peer-urls": f"{self.peer_scheme}://{self.host}:{self.peer_port}",
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": initial_cluster,
            "initial-cluster-state": state,
        }
        return self.command_line(self.kind.binary, self.usual_flags(peer_flags))

    def start(self, initial_cluster: str, state: str = "new") -> None:
        """Start the process. The caller waits until it serves."""
        self.spawn(self.command(initial_cluster, state), self.environment)
        self.paused = False

    def stop(self) -> float:
        """Send SIGTERM. Returns the seconds until a clean exit."""
        return self.stop_cleanly(STOP_SECONDS_MAX, self.kind.stopped_code)

    def status(self) -> pb.StatusResponse | None:
        """The member's own status; None if it does not answer."""
        if not self.running or self.paused:
            return None
        with grpc.insecure_channel(self.target, options=CHANNEL_OPTIONS) as channel:
            call = channel.unary_unary(
                "/etcdserverpb.Maintenance/Status",
                request_serializer=pb.StatusRequest.SerializeToString,
                response_deserializer=pb.StatusResponse.FromString,
            )
            try:
                answer: pb.StatusResponse = call(pb.StatusRequest(), timeout=STATUS_SECONDS_MAX)
            except grpc.RpcError:
                return None
            return answer
