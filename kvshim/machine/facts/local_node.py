"""Calls the node that runs on this machine, through its admin socket."""

from pathlib import Path
from typing import Final

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.admin.status import NodeStatus
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient

CALL_SECONDS_MAX: Final = 30.0
STATUS_SECONDS_MAX: Final = 10.0
"""A node answers within two seconds, on a slow disk within eight. A slower node counts as hung."""


def node_at(data_dir: Path, seconds_max: float = CALL_SECONDS_MAX) -> AdminClient:
    """A client for the node that runs on a data directory, with a time limit for each call."""
    return AdminClient(data_dir / SOCKET_NAME, seconds_max)


def ask_node(data_dir: Path, *, reuses_check: bool = False) -> NodeStatus:
    """The local node's status, with a diagnosis. Raises `AdminError`."""
    return node_at(data_dir, STATUS_SECONDS_MAX).call(STATUS, StatusRequest(reuses_check or None))
