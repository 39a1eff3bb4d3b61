"""A winner has nobody to take over, so it guards its disk as a sole voter does."""

import os
from contextlib import ExitStack

import grpc
import pytest

from kvshim.cluster.upkeep.disk_space import CRITICAL_BYTES, GUARDED_DISK_BYTES_MIN
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import wait_on_nodes
from tests.system.cluster.small_disk import SmallDisk


def lacks_space(member):
    with client(member.target) as etcd:
        try:
            etcd.put(b"more", b"")
        except grpc.RpcError as error:
            return error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    return False


@pytest.mark.nightly(part="pairs")
def test_winner_on_a_nearly_full_disk_refuses_writes_and_serves_after_a_restart(form_pair):
    with ExitStack() as disks:

        def prepare(member):
            disk = SmallDisk(member.data_dir)
            if os.geteuid() != 0 or not disk.mount(GUARDED_DISK_BYTES_MIN):
                pytest.skip("needs root")
            disks.callback(disk.unmount)

        pair = form_pair(prepare=prepare)
        pair.turn_on()
        winner, lost = pair.leader_and_follower()
        lost.kill()
        pair.wait_writable(winner)
        filler, disk = winner.data_dir / "filler", os.statvfs(winner.data_dir)
        with filler.open("wb") as file:
            size = disk.f_bavail * disk.f_frsize - CRITICAL_BYTES // 2
            os.posix_fallocate(file.fileno(), 0, size)
        wait_until(lambda: lacks_space(winner), 15, winner.tail, every=0.2)

        winner.stop()
        pair.restart(winner)
        with client(winner.target) as etcd:
            wait_on_nodes(lambda: etcd.range(b"/pair/writable").count, winner.tail)
        filler.unlink()
        pair.wait_writable(winner)
