"""Running members publish their retention flags, also those without --backup-to."""

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from kvshim.store.apply.backup_retention import (
    KEEP_DAILY_MS_DEFAULT,
    KEEP_MS_DEFAULT,
    ClusterRetention,
    retention_of,
)
from kvshim.store.apply.versions import RETENTION_VERSION
from kvshim.store.backend.schema import GET_META
from tests.support.previous_versions import made_up_program
from tests.support.waiting import wait_until
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, wait_on_nodes
from tests.system.cluster.member import Member

HOUR_MS = 3_600_000


def retention(data_dir: Path) -> ClusterRetention:
    (store,) = data_dir.glob("kv-*.db")
    with closing(apsw.Connection(str(store), apsw.SQLITE_OPEN_READONLY)) as db:
        db.set_busy_timeout(5000)
        return retention_of(SimpleNamespace(meta=lambda name: db.execute(GET_META, (name,)).get))


def wait_retention(data_dir: Path, wanted: ClusterRetention) -> None:
    wait_until(lambda: retention(data_dir) == wanted, 30, lambda: str(retention(data_dir)))


def test_members_publish_retention_when_the_version_rises_and_at_a_start(form: FormCluster) -> None:
    def prepare(member: Member) -> None:
        if member.name == "a":
            member.flags = [*member.flags, "--backup-keep=2160h"]
        else:
            member.program = made_up_program(RETENTION_VERSION - 1)

    cluster = form(2, prepare=prepare)
    first, second = cluster.members
    wait_retention(
        first.data_dir, ClusterRetention(KEEP_MS_DEFAULT, KEEP_DAILY_MS_DEFAULT, ("a", "b"))
    )

    second.stop()
    second.program = ()
    cluster.restart(second)
    wait_retention(second.data_dir, ClusterRetention(2160 * HOUR_MS, KEEP_DAILY_MS_DEFAULT, ()))

    first.stop()
    first.flags = [*second.flags, "--backup-keep-daily=0"]
    cluster.restart(first)
    wait_retention(second.data_dir, ClusterRetention(2160 * HOUR_MS, 0, ()))


@pytest.mark.nightly(part="clusters")
def test_retention_of_a_spare_counts(tmp_path: Path) -> None:
    first = Node(tmp_path, "a", "--voters=1", "--standbys=0", "--backup-keep=24h")
    spare = Node(tmp_path, "b", "--backup-keep=2160h")
    try:
        first.start()
        wait_on_nodes(lambda: first.voters() == 1, "the first node does not start")
        wait_retention(first.data, ClusterRetention(24 * HOUR_MS, KEEP_DAILY_MS_DEFAULT, ()))
        spare.join(first.join_line())
        wait_retention(first.data, ClusterRetention(2160 * HOUR_MS, KEEP_DAILY_MS_DEFAULT, ()))
        assert first.members_with_role("spare") == {"b"}
    finally:
        spare.kill()
        first.kill()
