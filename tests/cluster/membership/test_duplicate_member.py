"""The warning about a member that has run twice."""

from unittest.mock import Mock

from kvshim.cluster.membership.duplicate_member import DuplicateMember
from kvshim.pb.kvshim.member_pb2 import Member


def member(number, host):
    return Member(id=number, peer_urls=[f"https://{host}:238{number}"])


async def test_warning_ends_once_the_refused_machine_has_joined_as_a_new_member(tmp_path):
    registry = Mock(own_id=1, members=[member(1, "192.0.2.1"), member(2, "192.0.2.3")])
    duplicates = DuplicateMember(tmp_path, registry, Mock(), Mock())
    await duplicates.handle("192.0.2.3")
    registry.members.append(member(4, "192.0.2.4"))
    assert duplicates.shown({}).keys() == {1}

    registry.members.append(member(3, "192.0.2.3"))
    assert not duplicates.shown({})
