"""Gives members other addresses."""

from tests.support.ports import free_ports
from tests.system.cluster.clients import put_when_serving
from tests.system.cluster.member import Member

FIND_SECONDS_MAX = 30.0


def change_addresses(member: Member) -> None:
    """Give a member new addresses for its next start, in its flags too."""
    (member.peer_port,) = free_ports(1)
    member.announced_port = member.peer_port


def put(member: Member) -> None:
    """Write at a member as soon as it serves."""
    put_when_serving(member, seconds=FIND_SECONDS_MAX)
