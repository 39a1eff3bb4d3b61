"""etcdserverpb.Cluster: lists and changes the members."""

from collections.abc import Iterable, Sequence

from kvshim.base.errors import BadMemberURLs, MemberRefused
from kvshim.base.rpc import Call, Method, Reply, Unary
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.write_gate import WriteGate
from kvshim.cluster.reads.reader import Reader
from kvshim.config.url import parse_url
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.serving.api.header import Headers


class ClusterService:
    """Handlers of Cluster. As in etcd, their headers have no revision. Event loop."""

    def __init__(
        self, registry: MemberRegistry, reader: Reader, headers: Headers, gate: WriteGate
    ) -> None:
        self._gate = gate
        self._registry = registry
        self._reader = reader
        self._headers = headers

    def methods(self) -> list[Method]:
        """The service's table."""
        cluster = "/etcdserverpb.Cluster/"
        return [
            Unary(cluster + "MemberList", rpc_pb2.MemberListRequest, self.member_list),
            Unary(cluster + "MemberAdd", rpc_pb2.MemberAddRequest, self.member_add),
            Unary(cluster + "MemberRemove", rpc_pb2.MemberRemoveRequest, self.member_remove),
            Unary(cluster + "MemberUpdate", rpc_pb2.MemberUpdateRequest, self.member_update),
            Unary(cluster + "MemberPromote", rpc_pb2.MemberPromoteRequest, self.member_promote),
        ]

    async def member_list(self, request: rpc_pb2.MemberListRequest, _call: Call) -> Reply:
        """All members."""
        if request.linearizable:
            await self._reader.linearizable(announced=True)
        await self._registry.named()
        members = _public_members(self._registry.members)
        return rpc_pb2.MemberListResponse(header=self._headers.make(0), members=members)

    async def member_add(self, request: rpc_pb2.MemberAddRequest, _call: Call) -> Reply:
        """Add a member that starts later, with or without a vote."""
        urls = _checked(request.peerURLs)
        await self._wait_for_changes()
        if any(member.managed for member in self._registry.members):
            # Without the cluster's certificate it could never connect, yet might count for quorum.
            raise MemberRefused(
                "this cluster only accepts members with a join token: run kvshim add-node"
            )
        member, members = await self._registry.add(urls, learner=request.isLearner)
        return rpc_pb2.MemberAddResponse(
            header=self._headers.make(0),
            member=_public_member(member),
            members=_public_members(members),
        )

    async def member_remove(self, request: rpc_pb2.MemberRemoveRequest, _call: Call) -> Reply:
        """Remove a member permanently."""
        await self._wait_for_changes()
        members = _public_members(await self._registry.remove(request.ID))
        return rpc_pb2.MemberRemoveResponse(header=self._headers.make(0), members=members)

    async def member_update(self, request: rpc_pb2.MemberUpdateRequest, _call: Call) -> Reply:
        """Set new peer addresses. etcd accepts any text as one."""
        await self._wait_for_changes()
        self._registry.find(request.ID)
        members = _public_members(
            await self._registry.update(request.ID, _checked(request.peerURLs))
        )
        return rpc_pb2.MemberUpdateResponse(header=self._headers.make(0), members=members)

    async def member_promote(self, request: rpc_pb2.MemberPromoteRequest, _call: Call) -> Reply:
        """Give a learner a vote, once it has caught up."""
        await self._wait_for_changes()
        members = _public_members(await self._registry.promote(request.ID))
        return rpc_pb2.MemberPromoteResponse(header=self._headers.make(0), members=members)

    async def _wait_for_changes(self) -> None:
        """Wait until the list has what other members have acknowledged.

        Without a leader nothing changes, and the checks refuse at once, as in etcd.
        """
        self._gate.check()
        if self._reader.has_leader:
            await self._reader.confirmed()


def _checked(urls: Sequence[str]) -> list[str]:
    """The addresses in normal form.

    Raises `BadMemberURLs`, also for Unix sockets: members reach each other over TCP.
    """
    try:
        parsed = [parse_url(url) for url in urls]
    except ValueError:
        raise BadMemberURLs from None
    if not parsed or any(url.is_unix for url in parsed):
        raise BadMemberURLs
    return [str(url) for url in parsed]


def _public_members(members: Iterable[Member]) -> list[rpc_pb2.Member]:
    """In the order of their ids, as in etcd."""
    return sorted(map(_public_member, members), key=lambda member: member.ID)


def _public_member(member: Member) -> rpc_pb2.Member:
    return rpc_pb2.Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.learner,
    )
