"""Running members publish their retention flags, also those without --backup-to."""

from __future__ import annotations

from contextlib import closing
from types import SimpleNamespace

import apsw

from kvshim.apply.backup_retention import KEEP_DAILY_MS_DEFAULT, ClusterRetention, retention_of
from kvshim.apply.versions import RETENTION_VERSION
from kvshim.backend.schema import GET_META
from tests.cluster.conftest import FormCluster
from tests.cluster.member import Member
from tests.cluster.test_divergence import store_of
from tests.support.previous_versions import made_up_program
from tests.support.waiting import wait_until

HOUR_MS = 3_600_000


def retention(member: Member) -> ClusterRetention:
    with closing(apsw.Connection(str(store_of(member)), apsw.SQLITE_OPEN_READONLY)) as db:
        db.set_busy_timeout(5000)
        return retention_of(SimpleNamespace(meta=lambda name: db.execute(GET_META, (name,)).get))


def wait_retention(member: Member, wanted: ClusterRetention) -> None:
    wait_until(lambda: retention(member) == wanted, 30, lambda: str(retention(member)))


def test_members_publish_retention_when_the_version_rises_and_at_a_start(form: FormCluster) -> None:
    def prepare(member: Member) -> None:
        if member.name == "a":
            member.flags = [*member.flags, "--backup-keep=2160h"]
        else:
            member.program = made_up_program(RETENTION_VERSION - 1)

    cluster = form(2, prepare=prepare)
    first, second = cluster.members
    assert retention(first).unpublished == ("a", "b")

    second.stop()
    second.program = ()
    cluster.restart(second)
    wait_retention(second, ClusterRetention(2160 * HOUR_MS, KEEP_DAILY_MS_DEFAULT, ()))

    first.stop()
    first.flags = [*second.flags, "--backup-keep-daily=0"]
    cluster.restart(first)
    wait_retention(second, ClusterRetention(2160 * HOUR_MS, 0, ()))
