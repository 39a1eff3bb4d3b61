"""Alarms as replicated state: commands raise and clear them, so that every member agrees.

While NOSPACE is raised, apply refuses commands that would store more, on every member. While
CORRUPT is raised, it refuses changes of keys and leases (etcd `server/etcdserver/apply`).
"""

from collections.abc import Iterable
from typing import Final

from kvshim.base.errors import CorruptCluster, NoSpace
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.commands import Command
from kvshim.store.apply.outcome import AlarmChanged, Applied
from kvshim.store.apply.quota import cost_of
from kvshim.store.apply.versions import CORRUPT_VERSION, NOTES_VERSION
from kvshim.store.mvcc.store import WriteBatch

type Alarm = tuple[int, int]
"""(member id, alarm type), by etcd's numbers."""

_REQUEST: Final = rpc_pb2.AlarmRequest

_REFUSED_BY_CORRUPT: Final = frozenset(
    {"put", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke", "log_move"}
)
"""As in etcd, and `kvshim move`, which would make one member's store the only copy of the data."""

_NEVER_REFUSED: Final = ("alarm", "login")
"""An operator who disarms an alarm logs in first. A login changes nothing in the store."""


def refuse_by_alarm(active: Iterable[Alarm], command: Command, version: int) -> None:
    """Raise the error of an active alarm that forbids this command.

    `version` is the cluster's. Below `NOTES_VERSION` some members refuse compaction notes, and
    below `CORRUPT_VERSION` some refuse all that is not in `_NEVER_REFUSED`.
    """
    if command.kind in _NEVER_REFUSED:
        return
    kinds = {alarm for _, alarm in active}
    if rpc_pb2.CORRUPT in kinds and (
        version < CORRUPT_VERSION or command.kind in _REFUSED_BY_CORRUPT
    ):
        raise CorruptCluster
    if rpc_pb2.NOSPACE in kinds and cost_of(command, counts_notes=version < NOTES_VERSION) > 0:
        raise NoSpace


def apply_alarm(batch: WriteBatch, request: rpc_pb2.AlarmRequest) -> Applied:
    """Return the alarms asked for (GET), or the one alarm that was raised or cleared."""
    alarm = (request.memberID, int(request.alarm))
    active = batch.alarms()
    match request.action:
        case _REQUEST.GET:
            wanted = [m for m in active if request.alarm in (rpc_pb2.NONE, m[1])]
            return Applied(_response(wanted))
        case _REQUEST.ACTIVATE if request.alarm != rpc_pb2.NONE:
            if alarm in active:
                return Applied(_response([alarm]))
            batch.alarm_put(*alarm)
            return Applied(_response([alarm]), effects=[AlarmChanged(*alarm, raised=True)])
        case _REQUEST.DEACTIVATE if alarm in active:
            batch.alarm_delete(*alarm)
            return Applied(_response([alarm]), effects=[AlarmChanged(*alarm, raised=False)])
        case _:
            return Applied(_response([]))


def _response(alarms: Iterable[Alarm]) -> rpc_pb2.AlarmResponse:
    members = []
    for member, alarm in alarms:
        entry = rpc_pb2.AlarmMember(memberID=member)
        entry.alarm = alarm  # type: ignore[assignment]
        members.append(entry)
    return rpc_pb2.AlarmResponse(alarms=members)
