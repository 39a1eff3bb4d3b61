"""Decides whether a joining node may take an address, or another member's place.

Event loop. Refusals are `KvshimError`s, for the operator or the joining node.
"""

from collections.abc import Sequence
from typing import Protocol

from kvshim.base.errors import KvshimError
from kvshim.base.text import name_or_id
from kvshim.pb.kvshim.member_pb2 import Member


class LiveMembers(Protocol):
    """The members, and which of them are running."""

    def members(self) -> Sequence[Member]:
        """All members, as this one has applied them."""
        ...

    async def answers(self, member_id: int) -> bool:
        """Does this member or its leader reach that one?"""
        ...


async def refuse_running(cluster: LiveMembers, replaces: int) -> None:
    """Refuse to replace a member that answers. 0 stands for none."""
    old = next((member for member in cluster.members() if member.id == replaces), None)
    if old is not None and await cluster.answers(old.id):
        label = name_or_id(old.name, old.id)
        raise KvshimError(
            f"member {label} is running, so it was not replaced: check `kvshim status`, and stop "
            "that node first if you still want to replace it"
        )


def check_place(
    members: Sequence[Member], own_id: int, peer_urls: Sequence[str], replaces: int
) -> None:
    """Refuse a new member without addresses, or whose address or place another member has."""
    if not peer_urls:
        raise KvshimError("the joining node has no https:// peer address")
    for member in members:
        if member.id in (own_id, replaces):
            continue
        if replaces and member.replaces == replaces:
            raise already_replaced(member)
        if shared := set(member.peer_urls) & set(peer_urls):
            advice = (
                f"run `kvshim remove-node {member.id:x}` on a voter, and join again"
                if replaces
                else f"run `kvshim add-node --replace {member.id:x}` on a voter, and run the "
                "printed command here"
            )
            raise KvshimError(
                f"{min(shared)} is already the peer address of member {member.id:x}: if that "
                f"member is lost, {advice}"
            )


def already_replaced(successor: Member) -> KvshimError:
    """The refusal of a second replacement for one member."""
    return KvshimError(
        f"member {successor.replaces:x} was already replaced by {successor.id:x}: if that one is "
        f"lost too, run `kvshim add-node --replace {successor.id:x}` on a voter"
    )
