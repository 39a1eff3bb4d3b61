"""The members of a cluster of front ends, which the database lists."""

from dataclasses import replace
from typing import cast

import pytest

from kvshim.base.errors import MemberRefused
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.node.front_ends.members import FrontEndInfo, FrontEndRegistry
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.outcome import MembersChanged
from raft.transport.options import Hello, PeerCertificate, Purpose
from raft.types import MemberId
from tests.support.messages import pattern, says, wording

pytestmark = pytest.mark.ci

INFO = FrontEndInfo("a", ("https://a:1",), ("http://a:2",), b"der", 6, "rack")


def registry() -> FrontEndRegistry:
    made = FrontEndRegistry(1, cast(Proposer, None))
    made.set_front_ends({2: replace(INFO, name="b", certificate=b"other"), 1: INFO})
    return made


def hello(member: int) -> Hello:
    return Hello(7, MemberId(member), Purpose.CALLS)


def test_front_end_row_holds_all_that_others_need() -> None:
    assert FrontEndInfo.decode(INFO.encode()) == INFO


@pytest.mark.parametrize("row", [b"", b"{}", b"[]", b"\xff", b'{"name": "a"}'])
def test_front_end_row_of_another_kind_is_a_value_error(row: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        FrontEndInfo.decode(row)


def test_front_end_members_are_the_live_rows() -> None:
    members = registry()
    seen: list[list[int]] = []
    members.listeners.append(lambda now: seen.append([member.id for member in now]))
    members.replace([Member(id=9)])
    members.observe([MembersChanged((Member(id=9),))])
    assert [member.name for member in members.members] == ["a", "b"]
    assert members.own == INFO.member(1)
    assert members.announced() == {1: 6, 2: 6}
    members.set_front_ends({1: INFO})
    assert seen == [[1]]


def test_front_end_calls_need_the_certificate_of_the_row() -> None:
    members = registry()
    assert members.authorize(PeerCertificate(b"other"), hello(2)) is None
    assert says(
        str(members.authorize(PeerCertificate(b"der"), hello(2))),
        wording("front_end.other_certificate"),
    )
    assert says(str(members.authorize(None, hello(2))), wording("front_end.other_certificate"))
    assert says(
        str(members.authorize(PeerCertificate(b"der"), hello(3))),
        wording("front_end.unknown", member_id=3),
    )


async def test_front_end_members_cannot_be_changed_by_clients() -> None:
    members = registry()
    for change in (
        members.add(["http://x:1"], learner=True),
        members.update(2, ["http://x:1"]),
        members.promote(2),
        members.remove(2),
        members.remove_node(2),
    ):
        with pytest.raises(
            MemberRefused, match=pattern(wording("membership.front_ends_are_automatic"))
        ):
            await change
