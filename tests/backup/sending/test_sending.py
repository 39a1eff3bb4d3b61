"""A real node sends its backups to a folder."""

import json
import subprocess
import time
import urllib.request
from itertools import pairwise
from pathlib import Path

import grpc
import pytest

from kvshim.backup.layout.names import ChangesName, FullBackupName
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.small_disk import SmallDisk

SENT_SECONDS_MAX = 30.0


@pytest.fixture
def place(tmp_path):
    folder = tmp_path / "place"
    folder.mkdir()
    return folder


@pytest.fixture
def node(tmp_path, place):
    with Datastore(Kind.KVSHIM, tmp_path / "node", (f"--backup-to={place}",)) as store:
        yield store


def put(node: Datastore, count: int, prefix: str = "k") -> int:
    """Returns the revision of the last put."""
    with grpc.insecure_channel(node.target) as channel:
        call = channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=pb.PutRequest.SerializeToString,
            response_deserializer=pb.PutResponse.FromString,
        )
        for number in range(count):
            answer = call(pb.PutRequest(key=f"{prefix}{number}".encode(), value=b"v"), timeout=10)
    return answer.header.revision


def status(node: Datastore) -> dict:
    from kvshim.machine.facts.local_node import node_at

    return dict(node_at(node.directory / "data").call_json("status", {}))


def timelines(place: Path) -> dict[str, list[ChangesName]]:
    found: dict[str, list[ChangesName]] = {}
    for path in sorted(place.glob("*/*/changes/*")):
        name = ChangesName.parse(f"changes/{path.name}")
        if name is not None:
            found.setdefault(path.parent.parent.name, []).append(name)
    return found


def copies(place: Path, ending: str) -> list[FullBackupName]:
    parsed = (FullBackupName.parse(f"copies/{path.name}") for path in place.glob("*/*/copies/*"))
    return sorted(each[0] for each in parsed if each is not None and each[1] == ending)


def newest_sent(place: Path) -> int:
    """Index of the newest entry that can be restored."""
    ends = [name.last.index for names in timelines(place).values() for name in names]
    return max([copy.at.index for copy in copies(place, ".json")] + ends, default=0)


def applied(node: Datastore) -> int:
    return status(node)["applied_index"]


@pytest.mark.alone
def test_node_sends_changes_within_seconds_and_proves_a_copy(node, place):
    wait_until(lambda: copies(place, ".json"), SENT_SECONDS_MAX, "no copy is sent", every=0.1)
    put(node, 30)
    index = applied(node)
    began = time.monotonic()
    wait_until(
        lambda: newest_sent(place) >= index, SENT_SECONDS_MAX, "the changes are not sent", every=0.1
    )
    assert time.monotonic() - began < 10
    wait_until(lambda: copies(place, ".proved"), SENT_SECONDS_MAX, "no copy is proved", every=0.1)
    (names,) = timelines(place).values()
    copy = copies(place, ".json")[0]
    assert names[0].first <= copy.at.index + 1
    for before, after in pairwise(names):
        assert after.first == before.last.index + 1
        assert after.time_ms > before.time_ms
    (sender,) = wait_until(
        lambda: [b for b in status(node)["backups"] if b["proved_ms"]],
        SENT_SECONDS_MAX,
        "not told",
        every=0.1,
    )
    assert sender["sends"]
    assert not sender["trouble"]
    url = f"http://127.0.0.1:{node.metrics_port}/metrics"
    with urllib.request.urlopen(url, timeout=10) as page:
        text = page.read().decode()
    assert "kvshim_backup_sends 1" in text
    assert "kvshim_backup_last_verified_timestamp_seconds 0" not in text
    manifest = json.loads(next(place.glob("*/*/copies/*.json")).read_text())
    assert manifest["members_compared"] == 1


@pytest.mark.long
def test_node_continues_its_backup_timeline_after_a_kill(node, place):
    put(node, 20)
    index = applied(node)
    wait_until(
        lambda: newest_sent(place) >= index and copies(place, ".json"),
        SENT_SECONDS_MAX,
        "nothing is sent",
        every=0.1,
    )
    put(node, 20, "unsent")
    node.kill()
    node.start()
    put(node, 5, "later")
    index = applied(node)
    wait_until(
        lambda: newest_sent(place) >= index, SENT_SECONDS_MAX, "the changes are not sent", every=0.1
    )
    (names,) = timelines(place).values()
    reached = names[0].last.index
    for name in names[1:]:
        assert name.first <= reached + 1
        reached = max(reached, name.last.index)


@pytest.mark.long
def test_backups_begin_once_an_unwritable_folder_is_writable(tmp_path, place, request):
    disk = SmallDisk(place)
    if not disk.mount(200 << 20):
        pytest.skip("needs root")
    request.addfinalizer(disk.unmount)
    subprocess.run(["mount", "-o", "remount,ro", place], check=True)

    with Datastore(Kind.KVSHIM, tmp_path / "node", (f"--backup-to={place}",)) as node:
        (cause,) = wait_until(lambda: status(node)["causes"], SENT_SECONDS_MAX, every=0.1)
        subprocess.run(["mount", "-o", "remount,rw", place], check=True)
        wait_until(lambda: any(place.glob("*/*/copies/*")), SENT_SECONDS_MAX, node.tail, every=0.1)
        put(node, 5)
        index = applied(node)
        wait_until(lambda: newest_sent(place) >= index, SENT_SECONDS_MAX, node.tail, every=0.1)
        wait_until(lambda: not status(node)["causes"], SENT_SECONDS_MAX, node.tail, every=0.1)

    assert says(cause["text"], wording("backup_folder.not_writable", path=place))


@pytest.mark.long
def test_node_reports_a_missing_backup_folder_and_sends_everything_later(node, place):
    put(node, 5)
    index = applied(node)
    wait_until(lambda: newest_sent(place) >= index, SENT_SECONDS_MAX, "nothing is sent", every=0.1)
    away = place.with_name("away")
    place.rename(away)
    put(node, 40, "meanwhile")

    def backup_causes():
        found = status(node)
        return [cause for cause in found["causes"] if cause["code"] == "backup-failing"]

    (cause,) = wait_until(backup_causes, SENT_SECONDS_MAX, "the trouble is not told", every=0.1)
    assert says(
        cause["text"], wording("backup_folder.not_a_directory"), wording("backup_folder.unmounted")
    )
    assert put(node, 1, "written") > 0
    place.mkdir()  # a bare mount point, at a start
    node.stop()
    node.start()
    (cause,) = wait_until(backup_causes, SENT_SECONDS_MAX, "the bare folder is used", every=0.1)
    assert says(cause["text"], wording("backup_folder.unmounted"))
    place.rmdir()
    away.rename(place)
    index = applied(node)
    wait_until(
        lambda: newest_sent(place) >= index, SENT_SECONDS_MAX, "the changes are not sent", every=0.1
    )
    assert len(timelines(place)) == 1
    wait_until(
        lambda: not backup_causes(),
        SENT_SECONDS_MAX,
        "the end of the trouble is not told",
        every=0.1,
    )
