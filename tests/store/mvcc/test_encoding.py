"""The wire form of numbers is protobuf's."""

from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.encoding import varint


def test_varints_of_every_length_are_protobufs():
    borders = [sign * (1 << bits) for sign in (1, -1) for bits in range(63)]
    for number in {border + step for border in borders for step in (-1, 0, 1)} - {0}:
        encoded = rpc_pb2.CompactionRequest(revision=number).SerializeToString()
        assert b"\x08" + varint(number) == encoded
