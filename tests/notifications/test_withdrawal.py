"""What the owner hears of a member that serves no clients, in a cluster that does."""

import pytest

from tests.support.messages import says, wording
from tests.support.terminal import placed_commands
from tests.system.cluster.clients import put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.repairs import block_repairs, damage_and_notice

pytestmark = pytest.mark.long


def test_message_about_a_withdrawn_member(receiver, tmp_path):
    with Cluster(3, tmp_path, "--setup-for=k0s") as cluster:
        sender, damaged, _ = cluster.members
        sender.flags = [*sender.flags, *receiver.flags("5s")]
        put(cluster.start().target, b"victim", b"right")
        cluster.wait_same_revision()
        block_repairs(damaged)
        damage_and_notice(damaged)
        body = receiver.wait("problem", "[store-damaged]").body
        assert says(body, wording("repair.withdrawn"))
        assert not says(body, wording("notify.serving"))
        assert says(body, wording("notify.others_serve"))
        stop, start = (each for each in placed_commands(body) if "k0scontroller" in each[0])
        assert stop == ("systemctl stop k0scontroller", damaged.name)
        assert start == ("systemctl start k0scontroller", damaged.name)


def test_message_about_a_hung_member(receiver, tmp_path):
    with Cluster(3, tmp_path, "--setup-for=k3s", *receiver.flags("3s")) as cluster:
        cluster.start()
        hung = cluster.followers()[0]
        hung.pause()
        body = receiver.wait("problem", "[not-reached]").body
        assert ("systemctl stop k3s", hung.name) in placed_commands(body)
