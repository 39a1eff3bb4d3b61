"""The wire form of numbers is protobuf's."""

from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.encoding import encode_pair, varint


def test_varints_of_every_length_are_protobufs():
    borders = [sign * (1 << bits) for sign in (1, -1) for bits in range(63)]
    for number in {border + step for border in borders for step in (-1, 0, 1)} - {0}:
        encoded = rpc_pb2.CompactionRequest(revision=number).SerializeToString()
        assert b"\x08" + varint(number) == encoded


def test_key_without_a_value_is_protobufs_at_every_length():
    for length in (*range(1, 140), 20_000):
        for number in (1, 126, 200, 1 << 38, (1 << 63) - 3, -9):
            fields = {"create_revision": number, "mod_revision": number + 1, "version": number + 2}
            response = rpc_pb2.RangeResponse(kvs=[{"key": b"k" * length, **fields}])
            pair = encode_pair(b"k" * length, **fields, value=b"", lease=0)
            assert pair == response.SerializeToString()
