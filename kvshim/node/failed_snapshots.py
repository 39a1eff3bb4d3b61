"""Members that the leader's snapshots do not reach, as when a disk is too small. Event loop.

Such a standby is connected, and forwards its clients, so nothing else shows that it has no data.
"""

from collections.abc import Iterator

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.peers import Peers


class FailedSnapshots:
    """One failure may be a restart of the receiver, so only a second one in a row is reported."""

    def __init__(self) -> None:
        self._reasons: dict[int, str] = {}

    def note(self, member_id: int, failure: str) -> None:
        """A snapshot has ended; `failure` is empty if it arrived."""
        if failure:
            self._reasons[member_id] = failure if member_id in self._reasons else ""
        else:
            self._reasons.pop(member_id, None)

    def clear(self) -> None:
        """Another leader may succeed."""
        self._reasons.clear()

    def causes(self, context: MemberContext, peers: Peers) -> Iterator[Cause]:
        """For connected members that the log alone cannot bring up to date."""
        log = context.log.status()
        waiting = peers.reached() & {m for m, match in log.matches if match < log.first_index - 1}
        for member in context.registry.members:
            if member.id in waiting and (reason := self._reasons.get(member.id)):
                name = name_or_id(member.name, member.id)
                yield StatusCode.LAGGING.cause(
                    f"{name} lacks the current data, because snapshots keep failing: {reason}",
                    f"check the disk space and the logs of {name} and of the leader, which retries",
                    member.id,
                )
