"""The same writes and the same ten damages on etcd and on kvshim. `-s` prints the table."""

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.process import StartError
from tests.system.damaged_pages.original import Original, as_root, contents_of, write_original
from tests.system.damaged_pages.ten_damages import ten_damages
from tests.system.damaged_pages.trial import Ending, run_trial

ETCD_CHECKS = (
    "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true",
    "--corrupt-check-time=1s",
    "--compact-hash-check-time=1s",
)
ETCD_CHECKED = "finished peer corruption check"
EXITS, WRONG, RIGHT = (
    "panics at every start",
    "serves wrong keys, without an alarm",
    "serves all keys",
)


def run_etcd(node: Datastore, original: Original) -> str:
    """One start, a corruption check, a read of all keys, a write and a compaction."""
    node.log.unlink(missing_ok=True)
    try:
        node.start()
    except StartError:
        if "panic:" not in node.log.read_text():
            raise
        return EXITS
    try:
        node.wait_started(lambda: ETCD_CHECKED in node.log.read_text())
        with as_root(node) as root:
            keys = contents_of(root).keys
            root.put(b"/after")
            root.compact(root.delete(b"/after").header.revision, physical=True)
            assert not root.alarm(pb.AlarmRequest.GET).alarms
    finally:
        node.terminate()
    return RIGHT if keys == original.contents.keys else WRONG


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Original:
    return write_original(Kind.ETCD, tmp_path_factory.mktemp("etcd"))


@pytest.mark.nightly(part="damaged-pages")
@pytest.mark.skipif(not Kind.ETCD.binary.exists(), reason="needs build/etcd")
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("damage", "on_etcd", "on_kvshim"),
    [
        ("a bit of an old value", RIGHT, Ending.ALONE),
        ("a bit of a present value", WRONG, Ending.COMMAND),
        ("a bit of a key", WRONG, Ending.ALONE),
        ("a bit of a leaf's row count", WRONG, Ending.COMMAND),
        ("a leaf of old versions", EXITS, Ending.ALONE),
        ("a leaf with present values", EXITS, Ending.COMMAND),
        ("a page of a large value", WRONG, Ending.COMMAND),
        ("the root of all versions", EXITS, Ending.ALONE),
        ("the page of the users", EXITS, Ending.COMMAND),
        ("the first page", RIGHT, Ending.IMPOSSIBLE),
    ],
)
def test_damage_ends_as_the_manual_says(etcd, original, tmp_path, *, damage, on_etcd, on_kvshim):
    assert etcd.contents == original.contents
    node = etcd.damaged_copy(tmp_path / "etcd", *ten_damages(etcd)[damage], *ETCD_CHECKS)
    theirs = [run_etcd(node, etcd) for _ in range(2)]
    ours = run_trial(original, tmp_path / "kvshim", *ten_damages(original)[damage])
    print(f"| {damage} | {theirs[-1]} | {ours} |")
    assert (theirs, ours.ending) == ([on_etcd] * 2, on_kvshim)
