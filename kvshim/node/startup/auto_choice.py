"""What a node with `--initial-cluster-state=auto` makes of its peers' answers. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

from kvshim.config.checks import share_address
from kvshim.node.startup.initial_members import (
    Founder,
    InitialMembers,
    founding_verdict,
)
from kvshim.pb.kvshim.member_pb2 import ClusterInfo


@dataclass(frozen=True, slots=True)
class PeerAnswers:
    """One answer of each other listed member. A string says why there was none."""

    initial: InitialMembers
    answers: Mapping[Founder, ClusterInfo | str]

    @property
    def running(self) -> dict[Founder, ClusterInfo]:
        """The peers that belong to a cluster.

        A stale name can lead to a node of another cluster, and a restore changes the cluster's id.
        So the proof of the right cluster is that it lists the peer at the URL that was dialled.
        """
        return {
            peer: info
            for peer, info in self._infos().items()
            for member in info.members.members
            if member.id == info.member_id and share_address(member.peer_urls, peer.urls)
        }

    @property
    def leaders(self) -> dict[Founder, ClusterInfo]:
        """The running peers that say that they lead."""
        return {p: info for p, info in self.running.items() if info.leader_id == info.member_id}

    @property
    def are_all_empty(self) -> bool:
        """Has each peer itself answered that it has no data?"""
        empty = [p for p, i in self._infos().items() if i.founding and i.member_id == p.member_id]
        return len(empty) == len(self.answers)

    @property
    def was_added_by_hand(self) -> bool:
        """Has `etcdctl member add` listed a member at this node's URL that has never started?"""
        own = self.initial.own
        listed = (member for info in self.running.values() for member in info.members.members)
        return any(
            not m.name and m.id != own.member_id and share_address(m.peer_urls, own.urls)
            for m in listed
        )

    def recorded_founders(self, incarnation: int) -> Mapping[int, int] | None:
        """The founders, if a peer has bootstrapped with this very disk, which has never run."""
        own_id = self.initial.own.member_id
        infos = [i for i in self.running.values() if i.cluster_id == self.initial.cluster_id]
        if not all(any(m.id == own_id and not m.name for m in i.members.members) for i in infos):
            return None
        records = (dict(info.founders) for info in infos)
        return next((each for each in records if each.get(own_id) == incarnation), None)

    def new_founders(self, incarnation: int) -> Mapping[int, int] | None:
        """The founders, if every peer is empty and agrees to bootstrap."""
        if any(map(self._objection, self.answers)):
            return None
        others = {peer.member_id: info.incarnation for peer, info in self._infos().items()}
        return {self.initial.own.member_id: incarnation, **others}

    def states(self) -> dict[str, str]:
        """A clause about each peer, by name."""
        return {peer.name: self._objection(peer) or "it has no data" for peer in self.answers}

    def _infos(self) -> dict[Founder, ClusterInfo]:
        return {peer: info for peer, info in self.answers.items() if not isinstance(info, str)}

    def _objection(self, peer: Founder) -> str:
        info = self.answers[peer]
        if isinstance(info, str):
            return info
        if info.founding:
            return founding_verdict(info, self.initial, peer).objection or info.objection
        if peer not in self.running:
            return (
                f"its address leads to a member of cluster {info.cluster_id:x} that has another"
                " peer URL"
            )
        return f"it is in cluster {info.cluster_id:x}, and {_leadership(info)}"


def _leadership(info: ClusterInfo) -> str:
    if not info.HasField("leader_id"):
        return "uses join tokens"
    if info.leader_id == info.member_id:
        return "leads it"
    leader = next((m for m in info.members.members if m.id == info.leader_id), None)
    return f"follows the leader at {','.join(leader.peer_urls)}" if leader else "has no leader"
