"""JSON to messages and back: what etcd's gateway accepts, refuses and sends."""

import json
from random import Random
from types import SimpleNamespace

import pytest
from google.protobuf import json_format, message_factory
from hypothesis import given
from hypothesis import strategies as st

from kvshim.base.errors import TooManyOps
from kvshim.pb.etcd import election_pb2, lock_pb2, rpc_pb2
from kvshim.serving.gateway import mapping
from kvshim.serving.gateway.mapping import parse, refuse_long_txn, to_json
from kvshim.serving.gateway.values import NotJson, ValueReader
from tests.support.requests import fill

RANGE = rpc_pb2.RangeRequest


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", RANGE()),
        ("{}", RANGE()),
        ('{"key":"Zm9"}', RANGE(key=b"fo")),
        ('{"key":"-_8="}', RANGE(key=b"\xfb\xff")),
        ('{"range_end":"YQ==","limit":"7"}', RANGE(range_end=b"a", limit=7)),
        ('{"rangeEnd":"YQ","limit":7.0}', RANGE(range_end=b"a", limit=7)),
        ('{"sort_order":"DESCEND","sortTarget":3}', RANGE(sort_order=2, sort_target=3)),
        ('{"bogus":{"key":1},"key":null} {"more"', RANGE()),
    ],
)
def test_parse_accepts_json_as_protobuf_maps_it(text, message):
    assert parse(RANGE, text.encode()) == message


@pytest.mark.parametrize(
    "text",
    [
        "[]",
        "null",
        "{",
        '{"key":"a"}',
        '{"key":"YQ="}',
        '{"key":"@@@@"}',
        '{"key":"+_8="}',
        '{"key":5}',
        '{"limit":1.5}',
        '{"limit":NaN}',
        '{"limit":"9223372036854775808"}',
        '{"serializable":"true"}',
        '{"key":"YQ==","key":"YQ=="}',
        '{"range_end":"YQ==","rangeEnd":"YQ=="}',
        "[" * 100_000,
        '{"success":' * 100_000,
    ],
)
def test_parse_refuses_invalid_json(text):
    with pytest.raises(NotJson):
        parse(RANGE, text.encode())


def test_parse_checks_base64_in_nested_messages():
    bad = b'{"success":[{"request_txn":{"failure":[{"request_put":{"key":"@@@@"}}]}}]}'
    with pytest.raises(NotJson, match="key"):
        parse(rpc_pb2.TxnRequest, bad)


def test_json_has_64_bit_numbers_as_text_and_no_defaults():
    message = rpc_pb2.LeaseTimeToLiveResponse(ID=2**62, grantedTTL=5, keys=[b"\xff\xfe"])
    assert to_json(message) == b'{"ID":"4611686018427387904","grantedTTL":"5","keys":["//4="]}'


@given(st.binary(), st.binary(), st.integers(-(2**63), 2**63 - 1))
def test_json_of_a_message_parses_to_the_same_message(key, value, lease):
    put = rpc_pb2.PutRequest(key=key, value=value, lease=lease, prev_kv=True)
    assert parse(rpc_pb2.PutRequest, to_json(put)) == put


@pytest.mark.long
@given(st.lists(st.text()), st.data())
def test_value_reader_finds_objects_however_they_are_cut(names, data):
    objects = [json.dumps({name: [{"}": '\\"{'}]}).encode() for name in names]
    whole = b" \n".join(objects)
    reader, found, at = ValueReader(10_000), [], 0
    while at < len(whole):
        size = data.draw(st.integers(1, 9))
        found += reader.read(whole[at : at + size])
        at += size
    assert found == objects


def test_value_reader_refuses_an_object_without_end():
    reader = ValueReader(100)
    assert reader.read(b'{"a":"' + b"b" * 90) == []
    with pytest.raises(NotJson):
        reader.read(b"b" * 10)


def txn(*widths: int) -> dict:
    """A Txn with this many operations on each level. The last one of each holds the next level."""
    puts = [{"request_put": {"key": "YQ=="}}] * widths[0]
    return {"success": puts if len(widths) == 1 else [*puts[1:], {"request_txn": txn(*widths[1:])}]}


@pytest.mark.parametrize("indent", [None, 1])
@pytest.mark.parametrize("widths", [(8,), (4, 4), (1, 1, 6)])
def test_operations_are_counted_as_validation_counts_them(widths, indent):
    fitting = txn(*widths) | {"failure": txn(*widths)["success"], "compare": [{}] * widths[0]}
    refuse_long_txn(json.dumps(fitting, indent=indent).encode(), 8)
    with pytest.raises(TooManyOps):
        refuse_long_txn(json.dumps(txn(*widths), indent=indent).encode(), 7)


@pytest.mark.parametrize("text", ["[{},{}]", '"[{},{}]', "\\", '\\",{},{}'])
def test_brackets_in_strings_are_not_operations(text):
    data = json.dumps({"a": text, "success": [{"b": text}], "c": text}).encode()
    refuse_long_txn(data, 1)
    with pytest.raises(TooManyOps):
        refuse_long_txn(data, 0)


SERVICES = [
    service
    for module in (rpc_pb2, lock_pb2, election_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
]


@pytest.mark.parametrize(
    "method", [each for service in SERVICES for each in service.methods], ids=lambda each: each.name
)
def test_every_answer_is_written_as_protobufs_own_library_does(method, seed):
    kind, random = message_factory.GetMessageClass(method.output_type), Random(seed)
    for answer in (kind(), *(fill(random, kind()) for _ in range(20))):
        expected = json_format.MessageToDict(answer, preserving_proto_field_name=True)
        assert to_json(answer).decode() == mapping.compact(expected)


def test_a_long_answer_is_written_in_short_steps(monkeypatch):
    kvs = [{"key": b"%d" % n, "value": bytes(n), "version": n} for n in range(100)]
    answer = rpc_pb2.TxnResponse(responses=[{"response_range": {"kvs": kvs}}])
    steps = []
    text = SimpleNamespace(write=steps.append, getvalue=lambda: b"".join(steps))
    monkeypatch.setattr(mapping, "io", SimpleNamespace(BytesIO=lambda: text))
    assert parse(rpc_pb2.TxnResponse, to_json(answer)) == answer
    assert max(map(len, steps)) < 200
