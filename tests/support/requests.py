"""Random requests of every kind, encoded as a client could send them: at every limit, and beyond.

There are few values, all extreme, so that requests meet and every corner of a type is tried.
"""

from collections.abc import Sequence
from random import Random
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import Message

from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.mvcc.encoding import frame

BIGGEST = (1 << 63) - 1
NUMBERS = (0, 0, 1, 2, 3, 5, 100, -1, 1 << 31, 1 << 39, 1 << 40, BIGGEST, -BIGGEST - 1)
ENUMS = (0, 0, 1, 1, 2, 2, 3, 7, -1, (1 << 31) - 1, -(1 << 31))
KEYS = (b"a", b"a", b"b", b"c", b"a/1", b"", b"\0", b"\xff\xff", b"a" * 900)
TEXTS = ("root", "root", "ann", "role", "", "a\0b", "line\nfeed", "ü€𝄞", "%s", "n" * 900)
URLS = ("http://127.0.0.1:1", "http://a..b:1", "unix://a", "http://:1", "http://x:0", "ftp://x")
PASSWORD = "secret"

DEPTH_MAX = 6
"""Nesting of messages that are filled at random; `nested` goes deeper."""

CHANGES: tuple[tuple[str, type[Message]], ...] = (
    ("KV/Put", pb.PutRequest),
    ("KV/DeleteRange", pb.DeleteRangeRequest),
    ("KV/Txn", pb.TxnRequest),
    ("KV/Txn", pb.TxnRequest),
    ("KV/Compact", pb.CompactionRequest),
    ("Lease/LeaseGrant", pb.LeaseGrantRequest),
    ("Lease/LeaseRevoke", pb.LeaseRevokeRequest),
    ("Maintenance/Alarm", pb.AlarmRequest),
    ("Cluster/MemberAdd", pb.MemberAddRequest),
    ("Cluster/MemberRemove", pb.MemberRemoveRequest),
    ("Cluster/MemberUpdate", pb.MemberUpdateRequest),
    ("Auth/AuthEnable", pb.AuthEnableRequest),
    ("Auth/AuthDisable", pb.AuthDisableRequest),
    ("Auth/Authenticate", pb.AuthenticateRequest),
    ("Auth/UserAdd", pb.AuthUserAddRequest),
    ("Auth/UserDelete", pb.AuthUserDeleteRequest),
    ("Auth/UserChangePassword", pb.AuthUserChangePasswordRequest),
    ("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest),
    ("Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest),
    ("Auth/RoleAdd", pb.AuthRoleAddRequest),
    ("Auth/RoleDelete", pb.AuthRoleDeleteRequest),
    ("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest),
    ("Auth/RoleRevokePermission", pb.AuthRoleRevokePermissionRequest),
)
"""Every call whose request becomes an entry of the log."""

MEMBERS_OWN = (
    "lease_checkpoint",
    "login",
    "member_attributes",
    "role_numbers",
    "token_add",
    "token_spend",
)


def random_request(random: Random, bytes_max: int, learners: Sequence[int]) -> tuple[str, bytes]:
    """A method without its package, and its encoded request.

    Some requests are about `bytes_max` long. Only these `learners` are removed or updated.
    """
    method, kind = random.choice(CHANGES)
    message = fill(random, kind())
    match message:
        case pb.MemberAddRequest():
            message.isLearner = True  # a voter that never starts would end all writes
        case pb.MemberRemoveRequest() | pb.MemberUpdateRequest() if learners:
            message.ID = random.choice(learners)
        case pb.AuthEnableRequest() if random.random() < 0.8:
            method, message = "Auth/AuthDisable", pb.AuthDisableRequest()
    data = message.SerializeToString()
    if random.random() < 0.05:
        data = pb.PutRequest(
            key=b"a", value=bytes(bytes_max - random.randrange(60))
        ).SerializeToString()
        method = "KV/Put"
    if method == "KV/Txn" and random.random() < 0.3:
        data = nested(data, random.choice((1, 2, 10, 40, 45, 48, 49, 50, 51, 60)))
    if random.random() < 0.1:
        data += unknown(random)
    return method, data


def random_command(random: Random) -> Command:
    """A command that members propose and clients cannot."""
    command = Command()
    operation = random.choice(MEMBERS_OWN)
    getattr(command, operation).SetInParent()
    fill(random, getattr(command, operation))
    return command


def fill(random: Random, message: Any, depth: int = 0) -> Any:
    """Set most fields of a message to random values."""
    one_of = {
        field.containing_oneof.name: field
        for field in message.DESCRIPTOR.fields
        if field.containing_oneof is not None and random.random() < 0.5
    }
    for field in message.DESCRIPTOR.fields:
        if field.containing_oneof is not None:
            if one_of.get(field.containing_oneof.name) is not field:
                continue
        elif random.random() < 0.3:
            continue
        if field.message_type is not None:
            _fill_message(random, message, field, depth)
        elif field.is_repeated:
            getattr(message, field.name).extend(
                _value(random, field) for _ in range(random.randrange(3))
            )
        else:
            setattr(message, field.name, _value(random, field))
    return message


def _fill_message(random: Random, message: Any, field: Field, depth: int) -> None:
    if depth >= DEPTH_MAX:
        return
    if field.is_repeated:
        for _ in range(random.choice((0, 1, 1, 1, 2, 3, 9))):
            fill(random, getattr(message, field.name).add(), depth + 1)
    else:
        getattr(message, field.name).SetInParent()
        fill(random, getattr(message, field.name), depth + 1)


def _value(random: Random, field: Field) -> Any:
    match field.type:
        case Field.TYPE_BOOL:
            return random.random() < 0.3
        case Field.TYPE_ENUM:
            return random.choice(ENUMS)
        case Field.TYPE_BYTES:
            return random.choice(KEYS)
        case Field.TYPE_STRING if "URL" in field.name:
            return random.choice(URLS)
        case Field.TYPE_STRING if field.name == "password":
            return random.choice((PASSWORD, PASSWORD, "", "p" * 80))
        case Field.TYPE_STRING:
            return random.choice(TEXTS)
        case Field.TYPE_UINT64:
            return random.choice(NUMBERS) % (1 << 64)
        case Field.TYPE_UINT32:
            return random.choice(NUMBERS) % (1 << 32)
        case _:
            return random.choice(NUMBERS)


def nested(txn: bytes, depth: int) -> bytes:
    """Wrap an encoded transaction in `depth` others."""
    for _ in range(depth):
        txn = frame(b"\x12", frame(b"\x22", txn))  # TxnRequest.success, RequestOp.request_txn
    return txn


def unknown(random: Random) -> bytes:
    """Unknown fields, as from a newer or a hostile client."""
    groups = random.choice((1, 50, 97, 98, 99, 100, 101))
    return random.choice((b"\xf8\x07\x01", b"\xfb\x07" * groups + b"\xfc\x07" * groups))
