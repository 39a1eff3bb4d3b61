"""Decodes the log's entries. Every thread that applies entries uses this module.

The result depends only on the entry's bytes, and the log guarantees the bytes. An entry that cannot
be decoded here cannot be decoded on any member: all of them refuse it and continue. A later
failure, while a command is applied, may have its cause in this member, which then stops.
"""

from typing import Final

from google.protobuf.message import DecodeError

from kvshim.pb.kvshim.command_pb2 import CommandHead
from kvshim.store.apply.commands import Command, decode_command
from raft.interface import Entry, EntryKind


class UnreadableCommand:
    """An entry that contains no valid command.

    `id` is the proposal's, or 0 if even that is unreadable.
    """

    __slots__ = ("id",)

    def __init__(self, command_id: int) -> None:
        self.id: Final = command_id


def read_entry(entry: Entry) -> Command | UnreadableCommand | None:
    """The command of an entry; None if the entry is empty or changes the members."""
    if entry.kind is EntryKind.CONF_CHANGE or not entry.data:
        return None
    return read_command(entry.data)


def read_command(data: bytes) -> Command | UnreadableCommand:
    """The command from its proposed bytes.

    protobuf reads 100 levels of nested messages and writes any number, and a command adds a level
    around a client's request.
    """
    try:
        return decode_command(data)
    except DecodeError:
        return UnreadableCommand(_id_of(data))


def _id_of(data: bytes) -> int:
    try:
        return CommandHead.FromString(data).id
    except DecodeError:
        return 0
