"""Compares `kvshim.store.apply.commands` with protobuf: both read the same entries of the log."""

from random import Random
from typing import Any

from google.protobuf.message import DecodeError

from kvshim.base.requests import Request
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim import command_pb2
from kvshim.store.apply.commands import Command
from kvshim.store.apply.entries import UnreadableCommand, read_command
from kvshim.store.mvcc.encoding import frame, varint
from tests.support.plain_requests import assert_same, random_bytes
from tests.support.requests import random_command, unknown

KINDS = {"put": pb.PutRequest, "delete_range": pb.DeleteRangeRequest, "txn": pb.TxnRequest}
TAGS = {"put": b"\x12", "delete_range": b"\x1a", "txn": b"\x22"}
IDS = (0, 1, 4711 << 40, (1 << 64) - 1)
USERS = ("", "", "root", "ü€𝄞", "a\0b")


def check(data: bytes) -> bool:
    """Compare both readers on these bytes. Returns whether they hold a command."""
    found = read_command(data)
    try:
        expected = command_pb2.Command.FromString(data)
    except DecodeError:
        assert isinstance(found, UnreadableCommand)
        return False
    assert isinstance(found, Command)
    assert_same_command(found, expected)
    return True


def assert_same_command(command: Command, message: Any) -> None:
    """Compare every field of a command with protobuf's message."""
    assert command.kind == (message.WhichOneof("operation") or "")
    for name in ("id", "decided_in_term", "user", "auth_revision"):
        assert getattr(command, name) == getattr(message, name), name
    if command.kind in KINDS:
        assert isinstance(command.request, Request)
        assert_same(command.request, getattr(message, command.kind))
    elif command.kind:
        assert command.request == getattr(message, command.kind)


def random_entry(random: Random) -> bytes:
    """The bytes of a random entry, mostly a client's write: plain, odd or broken."""
    if random.random() < 0.1:
        return random_command(random).SerializeToString()
    kind = random.choice(tuple(KINDS))
    signed = command_pb2.Command(user=random.choice(USERS))
    if random.random() < 0.3:
        signed.auth_revision = random.choice(IDS)
    if random.random() < 0.1:
        signed.decided_in_term = random.choice(IDS)
    pieces = [
        b"\x08" + varint(random.choice(IDS)),
        frame(TAGS[kind], random_bytes(random, KINDS[kind])),
        signed.SerializeToString(),
    ]
    if random.random() < 0.1:
        pieces.append(random.choice(pieces))
    if random.random() < 0.1:
        pieces.append(unknown(random))
    if random.random() < 0.1:
        random.shuffle(pieces)
    data = b"".join(pieces)
    return data[: random.randrange(len(data))] if random.random() < 0.1 else data
