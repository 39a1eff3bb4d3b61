"""What the backups lack when members stop or die: nothing, and at most ten seconds."""

import shutil
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.backup.mock_s3 import URL, mock_s3
from tests.support.datastore import PROMISED_STOP_SECONDS, Datastore, Kind
from tests.support.ledger import Writer
from tests.support.logs import require_no_traceback
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import (
    LOST_SECONDS_MAX,
    SECONDS_MAX,
    kvshim,
    listed,
    restored_keys,
    wait_sender,
)
from tests.system.cluster.clients import put
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes

BEFORE_NEXT_FILE_SECONDS = 3.6
"""The sender writes a file every 4 s, so the most is unsent shortly before the next."""


@pytest.mark.alone
def test_stop_of_a_single_node_sends_every_write_or_gives_up_in_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
    flags = [f"--backup-to={URL}", "--backup-send-interval=1m"]
    with mock_s3(monkeypatch) as s3, Datastore(Kind.KVSHIM, tmp_path, flags) as node:
        put(node.target, b"first")
        wait_sender(node.data_dir)
        put(node.target, b"last")
        node.stop()
        assert restored_keys(URL) == {b"first", b"last"}
        assert not says(node.log.read_text(), wording("backup_sender.not_flushed"))

        node.start()
        wait_sender(node.data_dir)
        s3.silence = threading.Event()
        put(node.target, b"unsent")
        assert node.stop() < PROMISED_STOP_SECONDS
        assert says(node.log.read_text(), wording("backup_sender.not_flushed"))


@pytest.fixture
def place(tmp_path: Path) -> Path:
    (tmp_path / "place").mkdir()
    return tmp_path / "place"


@pytest.fixture
def nodes(tmp_path: Path, place: Path) -> Iterator[dict[str, Node]]:
    """Three nodes. Two have joined after the first one's backups began."""
    first, *others = made = [Node(tmp_path, name, f"--backup-to={place}") for name in "abc"]
    try:
        first.start()
        wait_sender(first.data)
        join_all(first, others)
        yield {node.name: node for node in made}
    finally:
        for node in made:
            node.kill()
    for node in made:
        require_no_traceback(node.log)


@pytest.mark.alone
def test_joined_cluster_has_one_timeline_and_loses_nothing_to_a_stop_or_10_s_with_its_sender(
    nodes: dict[str, Node], place: Path
) -> None:
    writer = write_to(nodes)
    sender = wait_sender(nodes["a"].data, after=time.time())
    table = kvshim("status", f"--data-dir={nodes['b'].data}").splitlines()
    (line,) = [line for line in table if says(line, wording("status.backups_sent"))]
    assert f"(sent by {sender})" in line

    assert seconds_lost(nodes, place, writer, role="follower") <= LOST_SECONDS_MAX

    began = time.monotonic()
    for node in nodes.values():
        node.send_signal(signal.SIGTERM)
    assert [node.wait_exit() for node in nodes.values()] == [0, 0, 0]
    assert time.monotonic() - began < PROMISED_STOP_SECONDS
    writer.end()
    assert not writer.acknowledged.keys() - restored_keys(place)
    (cluster,) = listed(place)
    assert (len(cluster["periods"]), cluster["missing"]) == (1, [])
    assert len(list(place.glob("*/0*"))) == 1


@pytest.mark.nightly(part="clusters")
def test_sender_that_dies_as_the_leader_loses_ten_seconds_at_most(
    nodes: dict[str, Node], place: Path
) -> None:
    writer = write_to(nodes)
    assert seconds_lost(nodes, place, writer, role="leader") <= LOST_SECONDS_MAX
    writer.end()
    assert len(list(place.glob("*/0*"))) == 1


def write_to(nodes: dict[str, Node]) -> Writer:
    writer = Writer(nodes.values(), pace_seconds=0.05)
    writer.start()
    return writer


def seconds_lost(nodes: dict[str, Node], place: Path, writer: Writer, role: str) -> float:
    """Kill the sender, and restore as if the others had died just before their first file.

    No other time of their death loses more. The sender is started again.
    """
    sender = nodes[wait_sender(nodes["a"].data, after=time.time())]
    others = [node for node in nodes.values() if node is not sender]
    if role == "follower" and leads(sender):
        move_leader(sender, others[0])
    wait_for_file(place)
    time.sleep(BEFORE_NEXT_FILE_SECONDS)
    if role == "leader" and not leads(sender):  # it would hand over sending within a second
        move_leader(next(filter(leads, others)), sender)
    sender.kill()
    then = place.with_name("then")
    shutil.copytree(place, then)
    wait_for_file(place)
    lost_at = time.time()
    sender.start()
    found = restored_keys(then)
    lost = lost_at - min(at for key, at in writer.times.copy().items() if key not in found)
    print(f"the sender died as the {role}: {lost:.1f} s were lost")
    wait_on_nodes(lambda: sender.ask("KV/Range", pb.RangeRequest(key=b"-"), pb.RangeResponse), "")
    return lost


def wait_for_file(place: Path) -> None:
    before = set(place.glob("*/*/changes/*"))
    wait_until(lambda: set(place.glob("*/*/changes/*")) - before, SECONDS_MAX, every=0.05)


def status_of(node: Node) -> pb.StatusResponse:
    return node.ask("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)


def leads(node: Node) -> bool:
    status = status_of(node)
    return status.leader == status.header.member_id


def move_leader(leader: Node, to: Node) -> None:
    request = pb.MoveLeaderRequest(targetID=status_of(to).header.member_id)
    leader.ask("Maintenance/MoveLeader", request, pb.MoveLeaderResponse)
