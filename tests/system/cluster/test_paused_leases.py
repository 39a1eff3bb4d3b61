"""A cluster that stands still for longer than a lease's TTL ends only leases that nobody renews."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import slow_disk
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member

TTL = 5
PAUSE_SECONDS = TTL + 1


@contextmanager
def holding_leases(member: Member) -> Iterator[EtcdClient]:
    """Grant two leases. After the block, renew one until the other has ended."""
    with client(member.target) as etcd:
        renewed, abandoned = etcd.grant(TTL).ID, etcd.grant(TTL).ID
        yield etcd

        def renew_and_look() -> bool:
            assert [answer.TTL for answer in etcd.keep_alive(renewed)] == [TTL]
            return etcd.time_to_live(abandoned).grantedTTL == 0

        wait_until(renew_and_look, 60, member.tail)


def test_stopped_process_keeps_a_renewed_lease(form: FormCluster) -> None:
    (node,) = form(1).members
    with holding_leases(node):
        node.pause()
        time.sleep(PAUSE_SECONDS)
        node.resume()


@pytest.mark.nightly(part="clusters")
@pytest.mark.parametrize("count", [1, 3])
def test_hang_of_all_disks_keeps_a_renewed_lease(
    form: FormCluster, tmp_path: Path, count: int
) -> None:
    delay = tmp_path / "delay"

    def prepare(member: Member) -> None:
        member.program = slow_disk.PROGRAM
        member.environment = slow_disk.Pace(0, 0).environment() | {slow_disk.FILE: str(delay)}

    with holding_leases(form(count, prepare=prepare).wait_leader()) as etcd:
        delay.write_text(str(PAUSE_SECONDS * 1000))
        put = etcd.put_later(b"hangs")
        time.sleep(PAUSE_SECONDS / 2)
        delay.unlink()
        put.exception()  # waits for the hang's end; the write may have timed out
