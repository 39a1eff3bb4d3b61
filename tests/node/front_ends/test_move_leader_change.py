"""One run of `kvshim move` survives changes of leader. Locks in PostgreSQL hold it at each step."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.node.front_ends.moving import (
    CHECKING,
    DECIDING,
    SENDING,
    finished,
    is_front_end,
    locked,
    move,
    wait_until_held,
    writer_for,
    writes,
)
from tests.support.grpc_client import EtcdClient
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster, NetworkKind


def change_leader(cluster: Cluster) -> None:
    cluster.move_leader(cluster.followers()[0])


def test_log_move_survives_a_change_of_leader_at_every_step(
    tmp_path: Path, postgres: Postgres
) -> None:
    with Cluster(3, tmp_path) as cluster:
        asked = cluster.start()
        writer = writer_for(cluster)
        writer.start()
        try:
            wait_until(lambda: writer.acknowledged)
            with locked(postgres, SENDING) as sending, locked(postgres, CHECKING) as checking:
                moving = move(asked, postgres.url())
                wait_until_held(postgres, checking, moving)
                change_leader(cluster)
                checking.rollback()

                wait_until_held(postgres, sending, moving)
                change_leader(cluster)
                # The copy that is being sent lacks this write, so the log must not begin with it.
                wait_until(writes(asked, b"between attempts"))
                with locked(postgres, DECIDING) as deciding:
                    sending.rollback()
                    wait_until_held(postgres, deciding, moving)
                    change_leader(cluster)
            finished(moving)

            wait_until(lambda: all(map(is_front_end, cluster.members)), 40)
            before = len(writer.acknowledged)
            wait_until(lambda: len(writer.acknowledged) > before, 40)
        finally:
            writer.end()
        with closing(EtcdClient(asked.target)) as client:
            assert client.range(b"between attempts").count == 1
            stored = client.range(b"w/", b"w0").kvs
        assert writer.acknowledged.items() <= {kv.key: kv.mod_revision for kv in stored}.items()
        assert all(kv.version == 1 for kv in stored)


@pytest.mark.nightly(part="databases")
def test_member_that_misses_the_decision_learns_it_from_the_database(
    tmp_path: Path, postgres: Postgres
) -> None:
    """The others become front ends, so no leader of the old log ever tells it."""
    with Cluster(3, tmp_path, network=NetworkKind.PROXIES) as cluster:
        cluster.start()
        asked = cluster.followers()[0]
        with locked(postgres, SENDING) as sending:
            moving = move(asked, postgres.url())
            wait_until_held(postgres, sending, moving)
            cluster.isolate(asked)
        finished(moving)
        cluster.heal()
        wait_until(lambda: all(map(is_front_end, cluster.members)), 40)
        wait_until(writes(asked, b"after"), 40)
