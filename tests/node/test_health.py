"""Readiness covers writes too."""

from types import SimpleNamespace

import pytest

from kvshim.base.errors import ClusterHasNoLeader
from kvshim.node.components import Components
from kvshim.node.health import NodeHealth
from tests.support.messages import says, wording


async def test_node_is_not_ready_during_an_outage_although_reads_work(parts: Components) -> None:
    async def succeed() -> None: ...

    reader = SimpleNamespace(confirmed=succeed, read_short=parts.context.reader.read_short)
    health = NodeHealth(
        SimpleNamespace(
            context=SimpleNamespace(reader=reader, write_gate=parts.context.write_gate),
            integrity=parts.integrity,
            membership=parts.membership,
            own_log=parts.own_log,
        )
    )
    await health.linearizable_read()

    parts.own_log.outage.observe("permission denied for table entries")
    with pytest.raises(ClusterHasNoLeader):
        await health.linearizable_read()
    assert says(health.why_leaderless(), wording("diagnosis.database_unusable"))
    await health.serializable_read()
