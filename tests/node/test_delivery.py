"""What outcomes cause on the event loop."""

from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from kvshim.base.types import Revision
from kvshim.node.components import Components
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.outcome import AlarmChanged, BatchOutcome, StoreReplaced
from kvshim.store.backend.disk_reserve import DiskUsage
from tests.support.messages import says, wording

MIB = 1 << 20


@pytest.mark.parametrize(
    ("free", "voters", "advice"),
    [
        (50, 1, wording("diagnosis.free_disk_space_for_alarm")),
        (300, 1, "etcdctl compact 42"),
        (50, 2, "etcdctl compact 42"),
    ],
)
async def test_raised_alarm_is_logged_with_the_remedy_for_its_reason(
    parts: Components, free: int, voters: int, advice: str
) -> None:
    delivery, own_id = parts.delivery, parts.context.registry.own_id
    logged: list[str] = []
    delivery.reports = cast(
        Any, SimpleNamespace(alarm_changed=lambda _, advice: logged.append(advice))
    )
    delivery.members.replace(Member(id=own_id + number) for number in range(voters))
    delivery.disk.usage = DiskUsage(free * MIB, 9000 * MIB)
    raised = AlarmChanged(own_id, rpc_pb2.NOSPACE, raised=True)
    delivery._applied(BatchOutcome(Revision(42), 3, (), (), [raised]))
    (said,) = logged
    assert says(said, advice)


async def test_proposer_learns_of_a_replaced_store(parts: Components) -> None:
    delivery = parts.delivery
    proposer = delivery.proposer = Mock()
    members, version = delivery.members.members, delivery.version.current
    delivery._replaced(
        StoreReplaced(Revision(1), 3, Revision(0), (), (), members, version, was_wrong=False)
    )
    proposer.store_replaced.assert_called_once_with()
