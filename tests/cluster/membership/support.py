"""Made-up members and their roles."""

from types import SimpleNamespace
from typing import Any, cast

from kvshim.cluster.membership import member_calls
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.member_calls import MemberCall
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.reconfiguration import PeerConnections
from kvshim.cluster.membership.roles import Roles
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.members import apply_change, apply_update, members_of, store_members
from kvshim.store.apply.versions import FIRST_NODE_VERSION
from raft.types import ConfChangeRefused

TABLE = {call.name: call for call in vars(member_calls).values() if isinstance(call, MemberCall)}


def url(number):
    return f"http://10.0.0.{number}:2380"


class Cluster:
    """A log that applies at once, and refuses the first `busy` changes."""

    def __init__(self, started=(), unstarted=(), learners=(), strict=True):
        self.values = {}
        self.busy = 0
        listed = [Member(id=n, name=f"n{n}", peer_urls=[url(n)]) for n in started]
        listed += [Member(id=n, peer_urls=[url(n)]) for n in unstarted]
        listed += [Member(id=n, peer_urls=[url(n)], learner=True) for n in learners]
        store_members(self, listed)
        self.proposer = Proposer(cast("Any", self), 1, 10_000, 5.0)
        self.registry = MemberRegistry(1, members_of(self), self.proposer, strict=strict)
        self.registry.connections = lambda: PeerConnections(1, 100.0, dict.fromkeys(started, 0.0))

    format_version = 1

    def meta(self, name):
        return self.values.get(name)

    def meta_put(self, name, value):
        self.values[name] = value

    def propose(self, data):
        command = Command.FromString(data)
        self._finish(command.id, apply_update(self, command.member_update))

    async def propose_change(self, change):
        if self.busy > 0:
            self.busy -= 1
            raise ConfChangeRefused("another change is under way")
        self._finish(*apply_change(self, change, 1))

    def _finish(self, command_id, applied):
        self.registry.observe(applied.effects)
        self.proposer.resolve([(command_id, applied.response)])


def roles_of(
    leadership: Leadership,
    members: list[Member],
    *,
    ready=set,
    reached=lambda: {1},
    numbers=lambda: None,
    full=frozenset(),
    clear_nospace=None,
    now=lambda: 0.0,
) -> Roles:
    """Member 1's, who reaches itself alone, in a cluster that says nothing of roles."""
    context = SimpleNamespace(
        leadership=leadership,
        registry=SimpleNamespace(members=members, own_id=1),
        version=ClusterVersion(FIRST_NODE_VERSION),
        config=SimpleNamespace(replace_after_s=60),
        alarms=SimpleNamespace(nospace=full),
        proposals=SimpleNamespace(clear_nospace=clear_nospace),
        logger=None,
    )
    return Roles(context, SimpleNamespace(reached=reached, caught_up=ready), numbers, now)
