"""The active alarms, as this member has applied them. Event loop."""

from collections.abc import Iterable

from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.outcome import AlarmChanged, Effect


class Alarms:
    """Follows the replicated alarms."""

    def __init__(self, active: Iterable[tuple[int, int]], member_id: int) -> None:
        self._active = set(active)
        self._member_id = member_id

    def observe(self, effects: Iterable[Effect]) -> list[AlarmChanged]:
        """Follow the effects of applied entries; return the changed alarms, for the node's log."""
        changes = [effect for effect in effects if isinstance(effect, AlarmChanged)]
        for change in changes:
            alarm = (change.member, change.alarm)
            (self._active.add if change.raised else self._active.discard)(alarm)
        return changes

    @property
    def active(self) -> list[tuple[int, int]]:
        """(member id, alarm type) of every active alarm, by etcd's numbers."""
        return sorted(self._active)

    @property
    def corrupt(self) -> set[int]:
        """The members with an active CORRUPT alarm; 0 stands for a member that is not known."""
        return {member for member, alarm in self._active if alarm == rpc_pb2.CORRUPT}

    @property
    def nospace(self) -> set[int]:
        """The members with an active NOSPACE alarm."""
        return {member for member, alarm in self._active if alarm == rpc_pb2.NOSPACE}

    @property
    def own_nospace(self) -> bool:
        """True while this member's NOSPACE alarm is active."""
        return (self._member_id, rpc_pb2.NOSPACE) in self._active

    @property
    def own_corrupt(self) -> bool:
        """True while this member's CORRUPT alarm is active."""
        return (self._member_id, rpc_pb2.CORRUPT) in self._active


def alarm_name(alarm: int) -> str:
    """The name of an alarm type, or its number if etcd's interface has no name for it."""
    value = rpc_pb2.AlarmType.DESCRIPTOR.values_by_number.get(alarm)
    return str(alarm) if value is None else value.name
