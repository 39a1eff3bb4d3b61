"""Front ends of a release and of this version serve one log during a rolling upgrade."""

from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd
from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Kind
from tests.support.postgres import find_programs
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.clients import Traffic
from tests.system.released.contents import Client, state_of
from tests.system.released.store_sets import FOLDER, load_dump, stores_in

pytestmark = pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)

DUMPS = [store for store in stores_in(FOLDER) if store.kind == "dump"]
WRITES = 20


@pytest.fixture
def released(release: str, tmp_path: Path) -> tuple[str, ...]:
    """The command that runs the release."""
    try:
        version = previous_version(tmp_path, RELEASES[release])
    except NoHistory as reason:
        pytest.skip(str(reason))
    return "env", *(f"{n}={v}" for n, v in version.environment.items()), *version.program


def serve_writes(traffic: Traffic, writer: FrontEnd, follower: FrontEnd) -> None:
    """Wait until both know the writer, and each has answered with the other's write."""
    wait_until(
        lambda: {end.client.status().leader for end in (writer, follower)} == {writer.id}, 30
    )
    for one, other in ((writer, follower), (follower, writer)):
        revision = one.client.put(b"upgrade").header.revision
        assert other.client.range(b"upgrade").kvs[0].mod_revision == revision
    traffic.wait_writes(WRITES, 30)


def hand_over(traffic: Traffic, writer: FrontEnd, successor: FrontEnd) -> None:
    request = pb.MoveLeaderRequest(targetID=successor.id)
    writer.client.call("etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse)
    serve_writes(traffic, successor, writer)


def upgrade(end: FrontEnd) -> None:
    end.stop()
    end.program = ()
    end.start()


@pytest.mark.nightly(part="databases")
@pytest.mark.parametrize("release", [PREVIOUS_RELEASE])
def test_mixed_front_ends_serve_the_released_database(
    release: str, released: tuple[str, ...], tmp_path: Path, seed: int
) -> None:
    (store,) = (each for each in DUMPS if RELEASES[release].startswith(each.name.split("-")[0]))
    database = load_dump(store)
    one, two = ends = [
        FrontEnd(Kind.FRONT_END, tmp_path / name, name=name, database=database, program=released)
        for name in ("one", "two")
    ]
    with ExitStack() as stack:
        stack.enter_context(one)  # it raises the revision, since the dump is from another server
        stack.enter_context(two)
        with closing(Client(one, "root")) as root:
            assert store.facts["state"].items() <= state_of(root).items()
            root.auth(pb.AuthDisableRequest(), "AuthDisable")
        stored = one.client.list_prefix(b"/registry")
        first = stored.header.revision + 1
        losses = [end.log.read_text().count(LogEvent.HISTORY_LOST) for end in ends]
        targets = [end.target for end in ends]
        with Traffic(
            targets, seed, watchers=2, pause_seconds=0.03, first_revision=first
        ) as traffic:
            serve_writes(traffic, one, two)
            upgrade(one)
            serve_writes(traffic, two, one)
            hand_over(traffic, two, one)
            hand_over(traffic, one, two)
            upgrade(two)
            serve_writes(traffic, one, two)
            history = traffic.check(two.target)

        assert history[-1].revision < first + len(history) + 20, "the revision was raised"
        assert [end.log.read_text().count(LogEvent.HISTORY_LOST) for end in ends] == losses
        assert not list(tmp_path.glob("*/data/set-aside/*"))
        for end in ends:
            assert end.client.list_prefix(b"/registry").kvs == stored.kvs
        revision = one.client.revision()
        assert len({end.client.hash_kv(revision).hash for end in ends}) == 1
