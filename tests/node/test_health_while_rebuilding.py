"""A liveness probe must not kill a node that rebuilds its only store."""

from unittest.mock import Mock

import pytest

from kvshim.base.errors import CorruptCluster
from kvshim.node.health import NodeHealth
from kvshim.pb.etcd.rpc_pb2 import CORRUPT


async def test_rebuilding_node_is_alive_but_not_ready() -> None:
    parts, handler = Mock(), Mock(is_damaged=True, is_rebuilding=lambda: True)
    parts.integrity.corruption_handler, parts.membership.alarms = handler, list
    health = NodeHealth(parts)
    assert health.alarms() == []
    with pytest.raises(CorruptCluster):
        await health.linearizable_read()
    handler.is_rebuilding = lambda: False
    assert health.alarms() == [CORRUPT]
