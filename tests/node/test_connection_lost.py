"""The error of a request that timed out names a lost connection, as etcd's does."""

from types import SimpleNamespace

import pytest

from kvshim.base.errors import RequestError, RequestTimedOut, RequestTimedOutByConnectionLost
from kvshim.node.components import Components
from kvshim.pb.kvshim.member_pb2 import Member

BEGAN = 1.0
LASTING, NEW = BEGAN - 1, BEGAN + 1
"""When a connection came up: before the request began, or since."""


@pytest.mark.parametrize(
    ("leader", "connected", "error"),
    [
        (1, {1: LASTING}, RequestTimedOut),
        (1, {1: NEW, 2: LASTING}, RequestTimedOutByConnectionLost),
        (1, {2: LASTING}, RequestTimedOutByConnectionLost),
        (0, {2: LASTING}, RequestTimedOut),
        (0, {1: NEW, 2: NEW}, RequestTimedOutByConnectionLost),
    ],
    ids=["steady leader", "leader is back", "leader is gone", "leads two", "leads itself"],
)
async def test_timed_out_request_names_a_lost_connection(
    parts: Components,
    monkeypatch: pytest.MonkeyPatch,
    leader: int,
    connected: dict[int, float],
    error: type[RequestError],
) -> None:
    """Of three voters, 0 is this member."""
    own_id = parts.context.registry.own_id
    parts.context.registry.replace(Member(id=own_id + number) for number in range(3))
    ways = {
        own_id + number: SimpleNamespace(connected_since=since, heard_since=LASTING)
        for number, since in connected.items()
    }
    monkeypatch.setattr(parts.peers.transport, "status", lambda: ways)
    parts.context.leadership.observe(own_id + leader, 1)
    assert type(parts.context.proposer._timeout_error(BEGAN)) is error


@pytest.mark.parametrize("is_silent", [True, False])
async def test_open_connection_of_a_silent_member_is_not_one_way(parts, monkeypatch, is_silent):
    link = SimpleNamespace(connected_since=None, heard_since=LASTING, failure="timed out")
    monkeypatch.setattr(parts.peers.transport, "status", lambda: {2: link})
    monkeypatch.setattr(parts.peers.transport, "is_silent", lambda _: is_silent)
    assert parts.peers.one_way() == ({} if is_silent else {2: link.failure})
