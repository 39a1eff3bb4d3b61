"""Where members were last met, for when their names do not lead to them. Event loop."""

from collections.abc import Mapping

from raft.transport.runs import MEMBERS_MAX
from raft.types import MemberId


class Whereabouts:
    """Numeric addresses at which a member has passed the handshake. They are only hints."""

    def __init__(self) -> None:
        self._answered: dict[MemberId, str] = {}
        self._came: dict[MemberId, str] = {}
        self._recalled: Mapping[int, str] = {}

    def recall(self, hosts: Mapping[int, str]) -> None:
        """Set where members answered before this process started."""
        self._recalled = hosts

    def recalled(self, member: MemberId) -> str:
        """Only for when no name server answers: a copied machine may have other peers by now."""
        return "" if member in self._answered else self._recalled.get(member, "")

    def answered_at(self, member: MemberId, host: str) -> None:
        """The member was dialled by its name, and has answered at this address."""
        _keep(self._answered, member, host)

    def came_from(self, member: MemberId, host: str) -> None:
        """The member has connected from this address, which may be that of a NAT."""
        _keep(self._came, member, host)

    def last_good(self, member: MemberId) -> str:
        """Where the member has last answered; empty if it never has."""
        return self._answered.get(member, "")

    def likeliest(self, member: MemberId, named: tuple[str, ...]) -> str:
        """`last_good`, unless the member has confirmed its name by connecting from there."""
        came = self._came.get(member, "")
        return came if came in named else self.last_good(member)

    def of(self, member: MemberId) -> list[str]:
        """The addresses that are worth a try, the best first."""
        return list(dict.fromkeys(filter(None, (self.last_good(member), self._came.get(member)))))


def _keep(hosts: dict[MemberId, str], member: MemberId, host: str) -> None:
    hosts.pop(member, None)
    hosts[member] = host
    if len(hosts) > MEMBERS_MAX:
        del hosts[next(iter(hosts))]
