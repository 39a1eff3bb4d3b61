"""Real power cuts while a running node rebuilds its store from its own rows."""

import random
from pathlib import Path

import pytest

from kvshim.base.files import sync
from kvshim.logs import LogEvent
from kvshim.store.backend.repairs import RECORD_NAME, recorded_repairs
from tests.support.page_damage import overwrite, page_with
from tests.system.cluster.clients import client
from tests.system.cluster.repairs import lines, store_of, wait_repaired
from tests.system.real_cuts.disk import why_unavailable
from tests.system.real_cuts.machines import Machine, Site

pytestmark = [
    pytest.mark.nightly(part="repairs"),
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("real cuts"),
]

CHANGES = (1, 3, 6, 10, 14, 18, 24, 32)
"""How often the files are seen to change between the finding and the cut."""


def with_dead_history(site: Site, node: Machine, round_name: bytes) -> dict[bytes, bytes]:
    """Leave a running node with a zeroed page of old versions, and return its keys."""
    keys = {b"key%02d" % number: b"%s/%02d " % (round_name, number) * 200 for number in range(40)}
    with client(node.target) as etcd:
        for prefix in (b"old", b""):
            for key, value in keys.items():
                etcd.put(key, prefix + value)
    node.stop()
    (node.data_dir / RECORD_NAME).unlink(missing_ok=True)
    overwrite(store_of(node), page_with(store_of(node), b"old" + keys[b"key20"]))
    sync(store_of(node))
    site.restart(node)
    site.wait_serving()
    return keys


def test_power_cuts_during_a_rebuild_lose_no_key(tmp_path: Path, seed: int) -> None:
    if reason := why_unavailable("ext4"):
        pytest.skip(reason)
    with Site(tmp_path, "ext4", 1, 1, random.Random(seed)) as site:
        (node,) = site.members
        node.flags = [flag for flag in node.flags if not flag.startswith("--backup")]
        site.wait_serving()
        for changes in CHANGES:
            keys = with_dead_history(site, node, b"%d" % changes) | {b"key-last": b"%d" % changes}
            with client(node.target) as etcd:
                etcd.compact(etcd.put(b"key-last", keys[b"key-last"]).header.revision)
            site.wait_changes(
                node, changes, lambda: any(each.action for each in recorded_repairs(node.data_dir))
            )
            site.cut_power([node])
            site.wait_serving()
            wait_repaired(node)
            with client(node.target) as etcd:
                assert {each.key: each.value for each in etcd.list_prefix(b"key").kvs} == keys
            assert not list(node.data_dir.glob("kv-rebuild*"))
        assert not lines(node, LogEvent.ALARM_RAISED)
        assert len(lines(node, LogEvent.RESYNC_STARTED)) > len(CHANGES), "no cut met a rebuild"
