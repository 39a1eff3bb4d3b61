"""Patroni runs two PostgreSQL with kvshim's three nodes as its store.

A lost primary is replaced, and a lost node of the store is not even noticed. Patroni uses the JSON
gateway: leases, transactions and streamed watches over HTTP.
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
    LOOP_SECONDS,
    TTL_SECONDS,
    Database,
    Site,
    missing,
)
from tests.support.datastore import Kind
from tests.system.cluster.cluster import Cluster

REJOIN_SECONDS_MAX = 90.0
STAYS_SECONDS = TTL_SECONDS + 3 * LOOP_SECONDS

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())


@pytest.fixture
def site(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Site]:
    # PostgreSQL's user may not read root's temporary directories.
    home = Path(tempfile.mkdtemp(prefix="patroni-"))
    home.chmod(0o755)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, home, ignore_errors=True)
        store = stack.enter_context(Cluster(3, tmp_path, kind=request.param))
        store.start()
        targets = [member.target for member in store.members]
        databases = [Database(name, home / name, targets) for name in ("a", "b")]
        for database in databases:
            stack.callback(database.stop)
            database.start()
        yield Site(store, databases)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("site", [Kind.KVSHIM, Kind.ETCD], indirect=True, ids=lambda k: k.value)
def test_patroni_survives_the_loss_of_a_primary_and_of_a_store_node(site: Site):
    first = site.wait_primary(FORM_SECONDS_MAX)
    [second] = [database for database in site.databases if database is not first]
    first.sql("create table deeds (what text)")
    first.sql("insert into deeds values ('one'), ('two')")
    site.wait_replica(second, FORM_SECONDS_MAX, rows=2)

    # The store loses its leader, which the databases do not notice.
    leader = site.store.wait_leader()
    leader.kill()
    calm_until = time.monotonic() + STAYS_SECONDS
    while time.monotonic() < calm_until:
        first.sql("insert into deeds values ('meanwhile')")
        assert site.primary() is first
        time.sleep(1)
    site.store.restart(leader)

    # The primary's machine is lost, and the replica takes over with every row.
    rows = int(first.sql("select count(*) from deeds"))
    site.wait_replica(second, REJOIN_SECONDS_MAX, rows)
    lost = time.monotonic()
    first.kill()
    assert site.wait_primary(FAILOVER_SECONDS_MAX, other_than=first) is second
    print(f"the replica leads {time.monotonic() - lost:.1f} s after the primary was killed")
    assert int(second.sql("select count(*) from deeds")) == rows
    second.sql("insert into deeds values ('after')")

    # The old primary comes back as a replica.
    first.start()
    site.wait_replica(first, REJOIN_SECONDS_MAX, rows + 1)
    assert site.primary() is second
