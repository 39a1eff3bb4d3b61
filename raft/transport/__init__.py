"""Messages, snapshots and calls between the members of a cluster, over TCP or mutual TLS."""

from raft.transport.calls import Handler, NeverSent
from raft.transport.client_forwarding import ForwardedClient, ForwardedClientServer
from raft.transport.options import (
    Announcement,
    Authorize,
    CallPeer,
    CallRefused,
    Formats,
    Founding,
    Hello,
    Identity,
    PeerCertificate,
    Purpose,
    Receiver,
    TransportHooks,
    TransportOptions,
)
from raft.transport.traffic import Timed, Traffic
from raft.transport.transport import PeerStatus, PeerTransport

__all__ = [
    "Announcement",
    "Authorize",
    "CallPeer",
    "CallRefused",
    "Formats",
    "ForwardedClient",
    "ForwardedClientServer",
    "Founding",
    "Handler",
    "Hello",
    "Identity",
    "NeverSent",
    "PeerCertificate",
    "PeerStatus",
    "PeerTransport",
    "Purpose",
    "Receiver",
    "Timed",
    "Traffic",
    "TransportHooks",
    "TransportOptions",
]
