"""The operator's changes: refused at once if they cannot succeed, and with the cause."""

import pytest

from kvshim.admin.calls import (
    ADD_NODE,
    MOVE,
    REMOVE_NODE,
    REPAIR,
    ROLES,
    STATUS,
    AddNodeRequest,
    Empty,
    MemberRequest,
    MoveRequest,
    RolesRequest,
)
from kvshim.admin.status import Cause, Severity
from kvshim.base.errors import (
    CorruptCluster,
    KvshimError,
    MemberNotFound,
    RequestError,
    RequestTimedOut,
)
from kvshim.cluster.operator.membership_calls import with_causes
from tests.support.messages import wording

NO_LEADER = Cause("no-quorum", Severity.CRITICAL, "no leader: 1 of 3", "start b and c")


class FakeCluster:
    """A handler that records its calls, and a cluster with or without problems."""

    def __init__(self) -> None:
        self.obstacles: list[bool] = []
        self.change_obstacle: Cause | None = None
        self.worst: Cause | None = None
        self.error: RequestError | None = None
        self.done: list[object] = []
        calls = (ADD_NODE, REMOVE_NODE, REPAIR, ROLES, MOVE, STATUS)
        handlers = with_causes((call.answered_by(self.handle) for call in calls), self)
        self.calls = {each.call.name: each.answer for each in handlers}

    async def handle(self, arguments: object) -> Empty:
        if self.error is not None:
            raise self.error
        self.done.append(arguments)
        return Empty()

    async def obstacle(self, *, proposes: bool) -> Cause | None:
        self.obstacles.append(proposes)
        return self.change_obstacle

    async def worst_cause(self) -> Cause | None:
        return self.worst


@pytest.mark.parametrize(
    ("name", "arguments", "proposes"),
    [
        ("add-node", AddNodeRequest(), True),
        ("remove-node", MemberRequest("b"), True),
        ("repair", MemberRequest(), False),
        ("roles", RolesRequest(voters=5), True),
        ("move", MoveRequest("postgresql://db.example.com/kvshim"), True),
    ],
)
async def test_operator_change_is_refused_without_a_leader(
    name: str, arguments: object, proposes: bool
) -> None:
    cluster = FakeCluster()
    assert await cluster.calls[name](arguments) == Empty()
    cluster.change_obstacle = NO_LEADER
    with pytest.raises(KvshimError) as refused:
        await cluster.calls[name](arguments)
    assert str(refused.value) == wording("command.change_not_made", cause=NO_LEADER.sentence)
    assert cluster.done == [arguments]
    assert cluster.obstacles == [proposes] * 2


async def test_operator_reads_are_answered_without_a_leader() -> None:
    cluster = FakeCluster()
    cluster.change_obstacle = NO_LEADER
    await cluster.calls["roles"](RolesRequest())
    await cluster.calls["status"](Empty())
    assert len(cluster.done) == 2


@pytest.mark.parametrize(
    ("error", "worst", "sentence"),
    [
        (RequestTimedOut(), NO_LEADER, f"request timed out: {NO_LEADER.sentence}"),
        (
            CorruptCluster(),
            None,
            wording("command.see_status", "kvshim status", failure="corrupt cluster"),
        ),
    ],
)
async def test_operator_change_that_fails_names_the_cause(
    error: RequestError, worst: Cause | None, sentence: str
) -> None:
    cluster = FakeCluster()
    cluster.error, cluster.worst = error, worst
    with pytest.raises(KvshimError) as failed:
        await cluster.calls["remove-node"](MemberRequest("b"))
    assert str(failed.value) == sentence


async def test_operator_change_keeps_the_error_of_a_wrong_request() -> None:
    cluster = FakeCluster()
    cluster.error, cluster.worst = MemberNotFound(), NO_LEADER
    with pytest.raises(MemberNotFound):
        await cluster.calls["remove-node"](MemberRequest("b"))
