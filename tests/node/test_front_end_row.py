"""What a front end knows of the others while it rewrites its own row."""

from unittest.mock import Mock

from kvshim.config.loading import load
from kvshim.node.front_ends.members import FrontEndInfo
from kvshim.node.front_ends.postgres_log import FrontEndNode


async def test_front_end_with_a_new_address_still_knows_an_older_one(tmp_path):
    """A writer that lists only itself may raise the cluster version."""
    flags = [f"--data-dir={tmp_path}", "--datastore-endpoint=postgres://127.0.0.1/unused"]
    database = Mock(local_host="127.0.0.1")
    node = FrontEndNode(load(flags, {}).config, tmp_path, database, Mock(), Mock())
    registry = node.open_registry(Mock())
    registry.set_front_ends({**registry.infos, 2: FrontEndInfo("older", (), (), b"", 1)})

    node._describe([("127.0.0.2", 2380)])

    assert registry.infos[node.member_id].peer_urls == ("https://127.0.0.2:2380",)
    assert registry.announced().get(2) == 1
