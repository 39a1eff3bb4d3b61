"""The disk of one member fills up. The member reports it and stops, and the others go on."""

import os
from collections.abc import Iterator

import pytest

from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.small_disk import SmallDisk

DISK_BYTES = 16 << 20
ROOM_BYTES = 512 << 20
VALUE_BYTES = 8_000
FILL_SECONDS_MAX = 90.0


@pytest.fixture
def small_disks() -> Iterator[list[SmallDisk]]:
    disks: list[SmallDisk] = []
    yield disks
    for disk in disks:
        disk.unmount()


def sentence(member: Member) -> str:
    """The last message that the member printed for its operator."""
    lines = member.log.read_text(errors="replace").splitlines()
    return next(line for line in reversed(lines) if line.startswith("kvshim: "))


def test_member_with_a_full_disk_stops_and_returns_with_free_space(
    form: FormCluster, small_disks: list[SmallDisk], seed: int
) -> None:
    def prepare(member: Member) -> None:
        if member.name == "b":
            small_disks.append(SmallDisk(member.data_dir))
            if os.geteuid() != 0 or not small_disks[0].mount(DISK_BYTES):
                pytest.skip("needs root")

    cluster = form(3, prepare=prepare)
    victim = cluster.members[1]
    load = Traffic(cluster.targets(), seed, writes=1.0, value_bytes=VALUE_BYTES)
    with load as traffic:
        wait_until(lambda: not victim.running, FILL_SECONDS_MAX, victim.tail)
        assert says(
            sentence(victim),
            wording("store.disk_full"),
            wording("raft_log.disk_full"),
            wording("raft_log.no_space"),
            "database or disk is full",
        )
        assert "Traceback" not in victim.log.read_text(errors="replace")
        victim.kill()
        cluster.wait_leader()
        traffic.wait_writes(100, 40)
        assert small_disks[0].mount(ROOM_BYTES)
        cluster.restart(victim)
        check_when_whole(cluster, traffic)
