"""Front ends on a PostgreSQL that Patroni fails over lose no acknowledged write, and watches
continue.

Patroni's own store is a separate Raft cluster of kvshim: the database must not depend on the front
ends that it serves.
"""

import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from conformance.users.patroni import (
    FAILOVER_SECONDS_MAX,
    FORM_SECONDS_MAX,
    PASSWORD,
    Database,
    Site,
    missing,
)
from tests.node.front_ends.conftest import FrontEnd
from tests.support.datastore import Kind
from tests.support.ledger import Writer
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster

WRITERS = 4
WRITES = 200
SYNCHRONOUS = "select count(*) from pg_stat_replication where sync_state = 'sync'"

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Three members that hold Patroni's state, and a primary that waits for its replica."""
    # PostgreSQL's user may not read root's temporary directories.
    home = Path(tempfile.mkdtemp(prefix="patroni-"))
    home.chmod(0o755)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, home, ignore_errors=True)
        store = stack.enter_context(Cluster(3, tmp_path / "store"))
        store.start()
        targets = [member.target for member in store.members]
        made = [Database(name, home / name, targets, synchronous=True) for name in ("a", "b")]
        for database in made:
            stack.callback(database.stop)
            database.start()
        yield Site(store, made)


@pytest.fixture
def front_ends(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[FrontEnd]]:
    """Two front ends, which know both databases."""
    primary = site.wait_primary(FORM_SECONDS_MAX)
    wait_until(lambda: primary.sql(SYNCHRONOUS) == "1", FORM_SECONDS_MAX, site.report, every=0.2)
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    hosts = ",".join(f"127.0.0.1:{database.ports[0]}" for database in site.databases)
    url = f"postgresql://postgres@{hosts}/postgres"
    with ExitStack() as stack:
        ends = []
        for name in ("one", "two"):
            end = FrontEnd(Kind.FRONT_END, tmp_path / name, name=name, database=url)
            stack.callback(end.close)
            end.start()
            ends.append(end)
        yield ends


@pytest.mark.timeout(400)
def test_front_ends_lose_no_acknowledged_write_in_a_database_failover(
    site: Site, front_ends: list[FrontEnd]
) -> None:
    writers = [Writer(front_ends, number) for number in range(WRITERS)]

    def acknowledged() -> dict[bytes, int]:
        return {key: at for writer in writers for key, at in dict(writer.acknowledged).items()}

    def wait_for_writes(seconds: float) -> None:
        goal = len(acknowledged()) + WRITES
        wait_until(lambda: len(acknowledged()) >= goal, seconds, site.report, every=0.2)

    first = site.wait_primary(FORM_SECONDS_MAX)
    with front_ends[1].client.watch_stream() as stream:
        stream.create(b"\0", b"\0")
        for writer in writers:
            writer.start()
        wait_for_writes(FORM_SECONDS_MAX)
        lost = time.monotonic()
        first.kill()
        second = site.wait_primary(FAILOVER_SECONDS_MAX, other_than=first)
        led_seconds = time.monotonic() - lost
        wait_for_writes(FAILOVER_SECONDS_MAX)
        for writer in writers:
            writer.end()
        stored = {kv.key: kv.mod_revision for kv in front_ends[0].client.range(b"\0", b"\0").kvs}
        watched = {event.kv.key: event.kv.mod_revision for event in stream.events(len(stored))}

    gap_seconds = max(writer.longest_gap for writer in writers)
    print(
        f"the replica leads after {led_seconds:.1f} s; {len(acknowledged())} writes acknowledged, "
        f"longest gap {gap_seconds:.1f} s"
    )
    assert second is not first
    assert acknowledged().items() <= stored.items()
    # The writer survived and found its last entry, so no client has to list again.
    assert watched == stored
    assert max(stored.values()) <= 1 + len(stored)
    assert len({end.client.hash_kv().hash for end in front_ends}) == 1
