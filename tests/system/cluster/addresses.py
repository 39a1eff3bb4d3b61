"""Gives members other addresses."""

from __future__ import annotations

from contextlib import suppress

import grpc

from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.member import Member

FIND_SECONDS_MAX = 30.0


def change_addresses(member: Member) -> None:
    """Give a member new addresses for its next start, in its flags too."""
    (member.peer_port,) = free_ports(1)
    member.announced_port = member.peer_port


def put(member: Member) -> None:
    """Write at a member as soon as it serves."""

    def write() -> bool | None:
        with suppress(grpc.RpcError), client(member.target) as etcd:
            etcd.put(b"key", b"value")
            return True
        return None

    wait_until(write, FIND_SECONDS_MAX, member.tail)
