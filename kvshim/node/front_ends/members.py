"""The member list of a cluster of front ends, which is stored in their database.

A front end writes a row when it starts, under a new id, and deletes it when it stops. The row is a
`FrontEndInfo`, which tells the others how to reach it. Clients can neither add nor remove members.
Event loop.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Final, Self

from kvshim.admin.status import FRONT_END
from kvshim.base.errors import MemberRefused
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.kvshim.member_pb2 import Member, MemberAttributesRequest
from kvshim.store.apply.outcome import Effect
from raft.stalls import HANG_SECONDS
from raft.transport.failures import TlsReason
from raft.transport.options import Hello, PeerCertificate

REFUSAL: Final = (
    "members cannot be changed by hand in a cluster of PostgreSQL front ends: to add one, start"
    " kvshim with the same --datastore-endpoint; to remove one, stop it"
)


@dataclass(frozen=True, slots=True)
class FrontEndInfo:
    """One front end's row. `certificate` is DER, for a key that only this front end has."""

    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    certificate: bytes
    format_version: int
    """The newest cluster version that its binary supports."""
    failure_domain: str = ""
    has_random_port: bool = False
    unreachable: tuple[int, ...] = ()
    """The ids of the front ends that it cannot connect to."""
    delay_seconds: int = 0
    stalled_seconds: int = 0
    """See `kvshim.node.front_ends.delays.Delays`. Up to 0.5.0, rows have neither."""
    snapshots_fail: bool = False

    @property
    def hangs(self) -> bool:
        """Has it been stalled long enough to tell the operator?"""
        return self.stalled_seconds >= HANG_SECONDS

    def encode(self) -> bytes:
        """The row as JSON, so that an administrator can read it."""
        certificate = b64encode(self.certificate).decode()
        return json.dumps(asdict(self) | {"certificate": certificate}).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Read a row; fields of a newer version are ignored. Raises `ValueError`."""
        try:
            row = json.loads(data)
            return cls(
                name=str(row["name"]),
                peer_urls=tuple(map(str, row["peer_urls"])),
                client_urls=tuple(map(str, row["client_urls"])),
                certificate=b64decode(row["certificate"]),
                format_version=int(row["format_version"]),
                failure_domain=str(row["failure_domain"]),
                has_random_port=bool(row.get("has_random_port")),
                unreachable=tuple(map(int, row.get("unreachable", ()))),
                delay_seconds=int(row.get("delay_seconds", 0)),
                stalled_seconds=int(row.get("stalled_seconds", 0)),
                snapshots_fail=bool(row.get("snapshots_fail")),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"incomplete front end record in the database: {error}") from None

    def member(self, member_id: int) -> Member:
        """The same as a `Member`, for clients and the transport."""
        return Member(
            id=member_id,
            name=self.name,
            peer_urls=self.peer_urls,
            client_urls=self.client_urls,
            failure_domain=self.failure_domain,
        )


class FrontEndRegistry(MemberRegistry):
    """The live front ends. Changes by clients are refused, and the list in the store is ignored."""

    def __init__(self, own_id: int, proposer: Proposer) -> None:
        super().__init__(own_id, (), proposer)
        self.infos: dict[int, FrontEndInfo] = {}

    def role(self, member: Member) -> str:
        """All front ends have the same role."""
        return FRONT_END

    @property
    def is_sole_voter(self) -> bool:
        """False: front ends do not need each other, so one whose disk is full simply exits."""
        return False

    def set_front_ends(self, infos: dict[int, FrontEndInfo]) -> None:
        """Set the live front ends, by id."""
        self.infos = infos
        super().replace(infos[member_id].member(member_id) for member_id in sorted(infos))

    def announced(self) -> dict[int, int]:
        """By front end, the newest cluster version that its binary supports."""
        return {member_id: info.format_version for member_id, info in self.infos.items()}

    def authorize(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        """For `TransportOptions.authorize`: the database must list the caller's certificate."""
        info = self.infos.get(hello.member_id)
        if info is None:
            return f"front end {hello.member_id:x} is not registered in the database"
        if certificate is None or certificate.der != info.certificate:
            return TlsReason(
                f"the certificate of front end {hello.member_id:x} does not match the one"
                " registered in the database"
            )
        return None

    def observe(self, effects: Iterable[Effect]) -> None:
        """Do nothing: the members come from the database, not from the log."""

    def replace(self, members: Iterable[Member]) -> None:
        """Do nothing: the members come from the database, not from the store."""

    async def publish(self, request: MemberAttributesRequest) -> None:
        """Do nothing: each front end's own row has its name and addresses."""

    async def add(
        self, peer_urls: Sequence[str], *, learner: bool, managed: bool = False, name: str = ""
    ) -> tuple[Member, Sequence[Member]]:
        """Refuse, like all methods below."""
        raise MemberRefused(REFUSAL)

    async def update(self, member_id: int, peer_urls: Sequence[str]) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def promote(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def demote(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def enlist(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def spare(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def remove(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)

    async def remove_node(self, member_id: int) -> Sequence[Member]:
        raise MemberRefused(REFUSAL)
