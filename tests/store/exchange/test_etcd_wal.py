"""The end of etcd's WAL, in states that a real etcd reaches only by chance."""

from pathlib import Path

import pytest

from kvshim.pb.etcd.rpc_pb2 import TxnRequest
from kvshim.pb.kvshim.etcd_wal_pb2 import WalEntry, WalRecord, WalRequest, WalSnapshot
from kvshim.store.bbolt.writer import BboltWriter
from kvshim.store.exchange.buckets import CONSISTENT_INDEX, MEMBERS, META
from kvshim.store.exchange.etcd_wal import EtcdWal
from kvshim.store.exchange.replicas import ReplicaPosition
from tests.support.importing import try_import

pytestmark = pytest.mark.tiny_limits


def frame(body: bytes) -> bytes:
    padding = -len(body) % 8
    head = len(body) | ((0x80 | padding) << 56 if padding else 0)
    return head.to_bytes(8, "little") + body + bytes(padding)


def entry(term: int, index: int, key: bytes = b"k") -> bytes:
    txn = TxnRequest(success=[{"request_put": {"key": key, "value": b"secret"}}])
    data = WalRequest(transaction=txn.SerializeToString()).SerializeToString() if key else b""
    record = WalEntry(term=term, index=index, data=data).SerializeToString()
    return frame(WalRecord(type=2, data=record).SerializeToString())


def read(folder: Path, files: dict[int, list[bytes]], stored: int = 1) -> EtcdWal:
    for number, (first, frames) in enumerate(files.items()):
        (folder / f"{number:016x}-{first:016x}.wal").write_bytes(b"".join(frames) + bytes(64))
    wal = EtcdWal(ReplicaPosition(0, stored))
    wal.read(folder)
    return wal


def test_wal_entries_are_replaced_across_files(tmp_path):
    old = [entry(1, index) for index in range(1, 7)]
    wal = read(tmp_path, {0: old, 7: [entry(2, 3, b""), entry(2, 4, b"new")], 5: []})
    assert (wal.stored, wal.end, wal.damaged) == ((1, 1), (2, 4), False)
    assert wal.unapplied == [(2, "put k"), (4, "put new")]


def test_wal_snapshot_beyond_the_store_is_unapplied(tmp_path):
    snapshot = WalRecord(type=5, data=WalSnapshot(term=2, index=90).SerializeToString())
    wal = read(tmp_path, {0: [entry(1, 1), frame(snapshot.SerializeToString())]})
    assert (wal.end, [index for index, _ in wal.unapplied]) == ((2, 90), [90])


@pytest.mark.parametrize("bad", [frame(bytes(40)), bytes(512), b"\xff" * 8])
def test_wal_is_damaged_only_if_data_follows_a_bad_record(tmp_path, bad):
    assert not read(tmp_path, {0: [entry(1, 1), bad]}).damaged
    assert read(tmp_path, {0: [entry(1, 1), bad, entry(1, 3)]}).damaged


def test_wal_that_ends_before_the_store_is_damaged(tmp_path):
    assert read(tmp_path, {0: [entry(1, 1)]}, stored=2).damaged


def test_etcd_3_4_is_sent_to_its_endpoint_since_a_clean_stop_does_not_help(tmp_path):
    for name in ("snap", "wal"):
        (tmp_path / "old" / name).mkdir(parents=True)
    read(tmp_path / "old/wal", {0: [entry(1, 1), entry(1, 2)]})
    with (tmp_path / "old/snap/db").open("w+b") as file:
        writer = BboltWriter(file)
        for bucket, pair in ((MEMBERS, (b"1", b"{}")), (META, (CONSISTENT_INDEX, (1).to_bytes(8)))):
            writer.begin(bucket)
            writer.add([pair])
        writer.finish()
    done = try_import(tmp_path / "new", tmp_path / "old")
    assert done.keys is None
    assert "--from-endpoint" in done.stderr
