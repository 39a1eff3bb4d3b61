"""The parser for KV's requests agrees with protobuf on all bytes."""

from random import Random

import pytest
from google.protobuf.message import DecodeError, Message

from kvshim.base import requests
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.plain_requests import READERS, assert_same, check, random_bytes
from tests.support.requests import fill, nested
from tests.support.seeds import seeds

REQUESTS = 3_000

KINDS = tuple(READERS)
TXN = pb.TxnRequest(
    compare=[pb.Compare(target=pb.Compare.MOD, key=b"k", mod_revision=-7, range_end=b"l")],
    success=[
        pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=b"v" * 200, lease=-1)),
        pb.RequestOp(),
        pb.RequestOp(request_txn=pb.TxnRequest(success=[pb.RequestOp()])),
    ],
    failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k", limit=1 << 40, sort_order=2))],
)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(3))
def test_request_parser_agrees_with_protobuf(seed: int):
    random = Random(seed)
    read = 0
    for number in range(REQUESTS):
        kind = KINDS[number % len(KINDS)]
        data = random_bytes(random, kind)
        try:
            read += check(kind, data)
        except AssertionError:
            print(kind.__name__, data.hex())
            raise
    assert REQUESTS / 2 < read < REQUESTS  # some of them are refused


@pytest.mark.parametrize("kind", KINDS)
def test_request_parser_accepts_all_output_of_protobuf(
    kind: type[Message], monkeypatch: pytest.MonkeyPatch
):
    def ask(*_: object) -> None:
        raise AssertionError("not plain")

    for name in ("range_of", "put_of", "delete_range_of", "txn_of"):
        monkeypatch.setattr(requests, name, ask)
    random = Random(3)
    for _ in range(300):
        message = fill(random, kind())
        assert_same(READERS[kind](message.SerializeToString()), message)


@pytest.mark.parametrize("kind", KINDS)
def test_truncated_request_is_parsed_as_by_protobuf(kind: type[Message]):
    data = (TXN if kind is pb.TxnRequest else fill(Random(5), kind())).SerializeToString()
    for end in range(len(data) + 1):
        check(kind, data[:end])


def test_changed_byte_is_parsed_as_by_protobuf():
    data = TXN.SerializeToString()
    places = [at for at in range(len(data)) if data[at] != ord("v")]
    for at in places:
        for byte in range(0, 256, 3):
            check(pb.TxnRequest, data[:at] + bytes([byte]) + data[at + 1 :])


def test_plain_request_keeps_its_bytes():
    data = TXN.SerializeToString()
    assert requests.read_txn(data).data is data


def test_unusual_request_is_encoded_anew():
    value, key, newer = b"\x12\x01v", b"\x0a\x01k", b"\xf8\x07\x01"
    assert requests.read_put(newer + value + key + key).data == key + value + newer


@pytest.mark.parametrize("depth", [1, 7, 8, 48, 49])
def test_nesting_depth_is_limited_by_protobuf(depth: int):
    data = nested(TXN.SerializeToString(), depth)
    if depth == 49:
        with pytest.raises(DecodeError):
            requests.read_txn(data)
    assert check(pb.TxnRequest, data) is (depth < 49)
