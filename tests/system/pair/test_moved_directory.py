"""A winner has the only copy of its writes, so it gets a sole voter's advice."""

import pytest

from tests.support.datastore import ETCDCTL
from tests.support.terminal import paste
from tests.system.cluster.clients import client
from tests.system.cluster.moved_directory import advice_of, move, restore_as_advised


@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_advice_keeps_the_writes_of_a_winner(pair, tmp_path):
    winner, lost = pair.leader_and_follower()
    lost.kill()
    pair.wait_writable(winner)
    move(winner, tmp_path / "larger")
    with client(winner.target) as etcd:
        etcd.put(b"key", b"later-value")

    restore_as_advised(advice_of(winner), winner)

    assert "later-value" in paste(f"kvshim show key --data-dir {winner.data_dir}").stdout
