"""An API server on three front ends, whose log lies in PostgreSQL.

Each front end, including the writer, is killed and replaced by one with an empty directory; then
PostgreSQL crashes. This runs on kvshim only: etcd keeps its log itself.
"""

import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from conformance.kubernetes.apiserver import FREQUENT_PROGRESS, ApiServer, Endpoints
from conformance.kubernetes.conftest import keep_logs
from conformance.kubernetes.informer import Informer
from conformance.kubernetes.load import Load
from conformance.kubernetes.objects import config_maps, namespace_object
from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.postgres import Postgres, find_programs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)

NAMESPACE = "served"
PATH = config_maps(NAMESPACE)
FRONT_ENDS = 3
FLAGS = (FREQUENT_PROGRESS,)
WRITES_BETWEEN = 60
DOWN_SECONDS = 1.0
SECONDS_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Site:
    """The database, all front ends on it, and the API server that uses them."""

    postgres: Postgres
    front_ends: list[Datastore]
    apiserver: ApiServer

    def writer(self) -> Datastore:
        """The front end that writes for all."""

        def is_leader(end: Datastore) -> bool:
            with closing(EtcdClient(end.target)) as client:
                status = client.status()
            return bool(status.leader == status.header.member_id)

        [found] = filter(is_leader, self.front_ends)
        return found

    def hashes(self) -> set[int]:
        """The hash of the whole store at one revision, from every front end: one if they agree."""
        found, revision = set(), 0  # The API server goes on writing.
        for end in self.front_ends:
            with closing(EtcdClient(end.target)) as client:
                client.range(b"a")  # A linearizable read: it has that revision.
                answer = client.hash_kv(revision)
            revision = revision or answer.header.revision
            found.add(answer.hash)
        return found


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        stack.callback(keep_logs, tmp_path)
        postgres = Postgres.create()
        stack.callback(postgres.destroy)
        front_ends = [
            stack.enter_context(
                Datastore(Kind.KVSHIM, tmp_path / f"front-{number}", FLAGS, database=postgres.url())
            )
            for number in range(1, FRONT_ENDS + 1)
        ]
        urls = ",".join(end.client_url for end in front_ends)
        apiserver = ApiServer(Endpoints(urls), tmp_path)
        stack.callback(apiserver.stop)
        apiserver.start()
        with apiserver.client() as api:
            api.create("/api/v1/namespaces", namespace_object(NAMESPACE))
        yield Site(postgres, front_ends, apiserver)


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(300)
def test_front_ends_and_postgresql_are_killed_without_losing_acknowledged_writes(
    site: Site,
) -> None:
    load, pid = Load(site.apiserver, PATH), site.apiserver.pid
    filled = site.apiserver.cache_fills()

    def wait_for_writes(what: str) -> None:
        print(f"waiting for writes {what}")
        load.wait_for_more(WRITES_BETWEEN, SECONDS_MAX)

    def replace(end: Datastore) -> None:
        end.kill()
        wait_for_writes("with a front end less")
        shutil.rmtree(end.data_dir)
        end.start()
        wait_for_writes("with a new front end")

    with Informer(site.apiserver, PATH) as informer:
        with load.running():
            wait_for_writes("before any trouble")
            writer = site.writer()
            gaps: dict[str, float] = {}
            for end in [*(end for end in site.front_ends if end is not writer), writer]:
                began = time.monotonic()
                replace(end)
                what = "the writer" if end is writer else "another front end"
                gaps[what] = max(gaps.get(what, 0.0), load.longest_gap_seconds(began))
            began = time.monotonic()
            site.postgres.stop(signal.SIGQUIT)
            time.sleep(DOWN_SECONDS)  # the trouble itself
            site.postgres.start()
            wait_for_writes("with PostgreSQL back")
            gaps["PostgreSQL"] = load.longest_gap_seconds(began)
        site.apiserver.wait_ready(SECONDS_MAX)
        with site.apiserver.client() as api:
            items = api.get(PATH)["items"]
        stored = {
            item["metadata"]["name"]: int(item["metadata"]["resourceVersion"]) for item in items
        }
        wait_until(lambda: informer.cache == stored, SECONDS_MAX, lambda: informer.endings)

    print(f"{len(load.acknowledged)} acknowledged, {len(load.failures)} failed; longest gap when")
    print(", ".join(f"{what} was killed {gap:.1f} s" for what, gap in gaps.items()))
    assert load.acknowledged.items() <= stored.items()
    assert len(set(stored.values())) == len(stored)
    assert informer.disorder == []
    assert informer.relists == 0, informer.endings
    assert site.apiserver.cache_fills() == filled, site.apiserver.watch_errors()
    assert (site.apiserver.running, site.apiserver.pid) == (True, pid)
    assert len(site.hashes()) == 1
