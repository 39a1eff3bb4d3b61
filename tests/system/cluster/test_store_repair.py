"""Real members that start with an intact log and an unusable store."""

import itertools
import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.files import remove_database, wal_of
from kvshim.store.backend.repairs import recorded_repairs
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.support.process import http_get
from tests.system.cluster.clients import put_when_serving
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, command, join_all, run, wait_on_nodes
from tests.system.cluster.member import Member

nightly = pytest.mark.nightly(part="repairs")


def client_of(server: Member | Node) -> closing[EtcdClient]:
    target = server.target if isinstance(server, Member) else f"127.0.0.1:{server.client}"
    return closing(EtcdClient(target))


def put(server: Member | Node, keys: str) -> None:
    for key in keys:
        put_when_serving(server, key.encode())


def wait_for_keys(server: Member | Node, keys: str) -> None:
    def has_them() -> bool:
        server.require_running()
        with client_of(server) as client:
            return (
                b"".join(kv.key for kv in client.range(b"a", range_end=b"{").kvs) == keys.encode()
            )

    wait_on_nodes(has_them, server.tail, 60)
    assert "Traceback" not in server.log.read_text()


def store_in(directory: Path) -> Path:
    (path,) = directory.glob("kv-*.db")
    return path


def wait_for_first_snapshot(node: Node) -> None:
    """Until then, a new node forwards its clients to another one."""
    wait_on_nodes(
        lambda: [each.name != "kv-1.db" for each in node.data.glob("kv-*.db")] == [True], node.tail
    )


def zero_header(directory: Path) -> None:
    with store_in(directory).open("r+b") as file:
        file.write(bytes(512))


def forget_peers(directory: Path) -> None:
    """Leave member.json as 0.3.0 writes it."""
    note = json.loads((directory / "member.json").read_text())
    del note["peers"]
    (directory / "member.json").write_text(json.dumps(note))


@pytest.fixture
def pair(tmp_path: Path) -> Iterator[tuple[Node, Node]]:
    """A voter and its standby, with the keys a and b."""
    voter, standby = Node(tmp_path, "one"), Node(tmp_path, "two")
    try:
        voter.start()
        put(voter, "a")
        join_all(voter, [standby])
        put(voter, "b")
        wait_for_first_snapshot(standby)
        wait_for_keys(standby, "ab")
        yield voter, standby
    finally:
        voter.kill()
        standby.kill()


def test_voters_replace_their_stores_alone_and_two_at_once(form: FormCluster) -> None:
    cluster = form(3)
    one, two, three = cluster.members
    put(one, "a")
    three.kill()
    wal_of(store_in(three.data_dir)).unlink()
    put(one, "b")
    cluster.restart(three)
    wait_for_keys(three, "ab")

    one.stop()
    put(two, "c")  # only the logs of the damaged members have it
    for member in (two, three):
        member.kill()
        zero_header(member.data_dir)
    for member in (two, three, one):
        member.start(cluster.initial_cluster())

    for member in cluster.members:
        wait_for_keys(member, "abc")
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1
    assert [len(recorded_repairs(each.data_dir)) for each in cluster.members] == [0, 1, 2]


def test_sole_voter_waits_for_its_standby_and_replays_its_log(pair: tuple[Node, Node]) -> None:
    voter, standby = pair
    standby.stop_cleanly(30)
    put(voter, "c")
    voter.kill()
    zero_header(voter.data)

    voter.start()
    wait_on_nodes(
        lambda: says(
            run("status", "--data-dir", str(voter.data), code=None).stderr,
            wording("store_repair.repairing"),
        ),
        voter.tail,
    )
    pages = f"http://127.0.0.1:{voter.metrics}"
    assert [http_get(pages + path, 30)[0] for path in ("/livez", "/readyz")] == [200, 503]
    voter.stop_cleanly(30)
    voter.start()
    standby.start()

    wait_for_keys(voter, "abc")
    put(standby, "d")
    assert store_in(voter.data / "damaged" / "store").read_bytes().startswith(bytes(512))


def test_joined_members_find_each_other_without_recorded_peers(pair: tuple[Node, Node]) -> None:
    voter, standby = pair
    for node, harm in (
        (standby, lambda path: remove_database(store_in(path))),
        (voter, zero_header),
    ):
        node.stop_cleanly(30)
        harm(node.data)
        forget_peers(node.data)
        node.start()
        wait_for_keys(node, "ab")
        assert LogEvent.STORE_REPAIRED in node.log.read_text()


@nightly
def test_rolled_back_voter_refuses_the_store_of_its_standby(
    pair: tuple[Node, Node], tmp_path: Path
) -> None:
    voter, standby = pair
    voter.stop_cleanly(30)
    shutil.copytree(voter.data, tmp_path / "image")
    voter.start()
    put(voter, "c")
    wait_for_keys(standby, "abc")
    for node in pair:
        node.stop_cleanly(30)
    shutil.rmtree(voter.data)
    shutil.copytree(tmp_path / "image", voter.data)
    voter.start()
    put(voter, "xyz")  # at the same indexes, and in the same term
    voter.stop_cleanly(30)
    zero_header(voter.data)

    standby.start()
    voter.start()

    assert voter.wait_exit(90) == 1
    assert says(voter.log.read_text(), wording("store_repair.other_history"))
    assert store_in(voter.data).read_bytes().startswith(bytes(512))


@nightly
def test_rolled_back_voter_takes_no_lagging_copy_beside_a_newer_one(
    pair: tuple[Node, Node], tmp_path: Path
) -> None:
    voter, newer = pair
    lagging = Node(tmp_path, "three")
    try:
        command("roles", "--voters=1", "--data-dir", str(voter.data))
        lagging.join(voter.join_line())
        wait_for_first_snapshot(lagging)
        for node in (lagging, voter):
            node.stop_cleanly(30)
        shutil.copytree(voter.data, tmp_path / "image")
        voter.start()
        put(voter, "c")
        wait_for_keys(newer, "abc")
        voter.stop_cleanly(30)
        shutil.rmtree(voter.data)
        shutil.copytree(tmp_path / "image", voter.data)
        zero_header(voter.data)

        lagging.start()
        voter.start()

        assert voter.wait_exit(100) == 1
        assert says(voter.log.read_text(), wording("store_repair.lacks_writes"))
    finally:
        lagging.kill()


def test_sole_member_rebuilds_its_store_from_its_backups(tmp_path: Path) -> None:
    (tmp_path / "nas").mkdir()
    node = Node(tmp_path, "one", f"--backup-to={tmp_path / 'nas'}")
    try:
        node.start()
        put(node, "a")
        command("backup", "now", "--data-dir", str(node.data))
        put(node, "bc")
        node.kill()
        zero_header(node.data)
        node.start("--self-repair=false")
        assert node.wait_exit(60) == 1
        node.start()
        wait_for_keys(node, "abc")
    finally:
        node.kill()


def test_founder_with_its_whole_log_returns_to_its_standby(pair: tuple[Node, Node]) -> None:
    voter, standby = pair
    voter.stop_cleanly(30)
    remove_database(store_in(voter.data))
    voter.start()
    put(voter, "c")
    assert [bool(each.action) for each in recorded_repairs(voter.data)] == [True]
    wait_for_keys(standby, "abc")


@nightly
def test_member_with_peer_tls_flags_that_list_only_itself_is_found(form: FormCluster) -> None:
    """As on kubeadm's first node."""
    cluster = form(3, "--peer-auto-tls", prepare=lambda each: setattr(each, "peer_scheme", "https"))
    one, two, _ = cluster.members
    one.stop()
    put(two, "a")
    zero_header(one.data_dir)
    forget_peers(one.data_dir)
    one.start(cluster.initial_cluster([one]))
    wait_for_keys(one, "a")


@nightly
@pytest.mark.timeout(600)
def test_member_heals_whichever_page_is_zeroed(form: FormCluster) -> None:
    cluster = form(3)
    one, _, three = cluster.members
    put(one, "ab")
    for page in itertools.count():
        three.stop()
        (three.data_dir / "repairs.json").unlink(missing_ok=True)
        path = store_in(three.data_dir)
        content = bytearray(path.read_bytes())
        size = int.from_bytes(content[16:18], "big")
        if page * size >= len(content):
            break
        content[page * size : (page + 1) * size] = bytes(size)
        path.write_bytes(content)
        put(one, "b")
        three.start(cluster.initial_cluster())
        wait_for_keys(three, "ab")


@nightly
def test_store_is_replaced_in_a_cluster_of_the_previous_release(
    form: FormCluster, tmp_path: Path
) -> None:
    try:
        old = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as error:
        pytest.skip(str(error))

    def downgrade(member: Member) -> None:
        member.program, member.environment = old.program, old.environment

    cluster = form(3, prepare=downgrade)
    one, _, three = cluster.members
    three.stop()
    put(one, "a")
    zero_header(three.data_dir)
    three.program, three.environment = (), {}
    cluster.restart(three)
    wait_for_keys(three, "a")

    three.stop()
    downgrade(three)
    cluster.restart(three)
    wait_for_keys(three, "a")
