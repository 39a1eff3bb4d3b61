"""The parser for the log's commands agrees with protobuf, so that members of all versions agree."""

from random import Random

import pytest

from kvshim.base.requests import read_txn
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim import command_pb2
from kvshim.store.apply.commands import Command, decode_command
from tests.support.plain_commands import KINDS, assert_same_command, check, random_entry
from tests.support.plain_requests import READERS
from tests.support.requests import fill, random_command
from tests.support.seeds import seeds

pytestmark = pytest.mark.ci

ENTRIES = 3_000


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(3))
def test_command_parser_agrees_with_protobuf(seed: int):
    random = Random(seed)
    read = 0
    for _ in range(ENTRIES):
        data = random_entry(random)
        try:
            read += check(data)
        except AssertionError:
            print(data.hex())
            raise
    assert ENTRIES / 2 < read < ENTRIES  # some of them are refused


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("user", ["", "ann", "ü"])
def test_command_encoding_is_readable_by_protobuf(kind: str, user: str):
    random = Random(7)
    for number in range(100):
        message = fill(random, KINDS[kind]())
        command = Command(kind, READERS[KINDS[kind]](message.SerializeToString()))
        command.id, command.user, command.auth_revision = number << 50, user, number
        data = command.encode()
        assert_same_command(command, command_pb2.Command.FromString(data))
        assert_same_command(decode_command(data), command_pb2.Command.FromString(data))


def test_command_encoding_equals_protobufs():
    random = Random(9)
    for number in range(300):
        message = random_command(random)
        message.id, message.decided_in_term = number + 1, number % 3
        kind = message.WhichOneof("operation")
        command = Command(kind, getattr(message, kind), message.decided_in_term)
        command.id = message.id
        assert command_pb2.Command.FromString(command.encode()) == message


def test_command_keeps_the_clients_bytes():
    data = pb.TxnRequest(compare=[pb.Compare(key=b"k" * 300)]).SerializeToString()
    command = Command("txn", read_txn(data))
    command.id = 5
    assert command.encode() == b"\x08\x05\x22" + bytes([len(data) & 0x7F | 0x80, 2]) + data
