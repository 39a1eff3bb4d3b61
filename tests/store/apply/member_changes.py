"""Changes of the membership, applied without a store."""

from kvshim.pb.kvshim.member_pb2 import Member, MemberChange
from kvshim.store.apply.members import apply_change
from raft.types import ConfChange, MemberId

COMMAND = 77


class Meta:
    format_version = 1

    def __init__(self):
        self.values = {}

    def meta(self, name):
        return self.values.get(name)

    def meta_put(self, name, value):
        self.values[name] = value


def url(number):
    return f"http://10.0.0.{number}:2380"


def change(batch, kind, member_id, **fields):
    member = Member(id=member_id, **fields)
    context = MemberChange(id=COMMAND, member=member).SerializeToString()
    command_id, applied = apply_change(batch, ConfChange(kind, MemberId(member_id), context), 1)
    assert command_id == COMMAND
    return applied
