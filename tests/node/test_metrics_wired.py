"""The node sets every metric that the documentation names."""

import asyncio

from kvshim.logs import NodeLog
from kvshim.node.components import Components
from kvshim.node.health import NodeHealth
from kvshim.node.metering import wire_metrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.outcome import AlarmChanged
from tests.support.logs import QUIET


async def test_every_metric_has_a_source(parts: Components) -> None:
    wire_metrics(parts, NodeLog(QUIET))
    assert parts.metrics.unwired() == []
    page = parts.metrics.render().decode()
    assert "\netcd_debugging_mvcc_current_revision 1\n" in page


async def test_spare_shows_the_clusters_leader_and_nothing_of_its_old_store(
    parts: Components,
) -> None:
    wire_metrics(parts, NodeLog(QUIET))
    own_id, dataless = parts.context.registry.own_id, parts.membership.dataless
    alarm = f'etcd_debugging_server_alarms{{alarm_type="NOSPACE",server_id="{own_id:x}"}}'
    parts.context.alarms.observe([AlarmChanged(own_id, rpc_pb2.NOSPACE, raised=True)])
    page = parts.metrics.render().decode()
    assert f"\n{alarm} 1\n" in page
    assert "\netcd_server_has_leader 0\n" in page
    assert NodeHealth(parts).alarms() == [rpc_pb2.NOSPACE]

    # given a member that became a spare, and has heard of a leader
    parts.context.registry.replace([Member(id=own_id, managed=True, learner=True, spare=True)])
    dataless._leader_id, dataless._heard_at = 7, asyncio.get_running_loop().time()
    dataless._notify_of_change()
    page = parts.metrics.render().decode()
    assert f"\n{alarm} 0\n" in page
    assert "\netcd_server_has_leader 1\n" in page
    # etcd's alerts compare both sizes with the quota
    assert "\netcd_mvcc_db_total_size_in_bytes 0\n" in page
    assert "\netcd_mvcc_db_total_size_in_use_in_bytes 0\n" in page
    assert float(page.partition("\netcd_server_quota_backend_bytes ")[2].split()[0]) == 2 << 30
    assert NodeHealth(parts).alarms() == []
    status = await parts.operator.status.handle("")
    assert (status.view.alarms, status.view.quota_bytes) == ([], 0)
