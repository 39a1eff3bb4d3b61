"""A model of an operator's machines: what they must be able to do after any step. Pure.

The tests compare real processes with it: which machines are members, whose disk still holds all its
data, which processes run, and so whether clients can write.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum


class Founding(Enum):
    """How the cluster is formed: by `--initial-cluster`, or by `kvshim join`."""

    FLAGS = "flags"
    JOIN = "join"


class Disk(Enum):
    """The content of a data directory."""

    EMPTY = "empty"
    """Nothing. No member of the cluster had its data there."""
    WHOLE = "whole"
    """Everything that its member ever wrote."""
    LACKING = "lacking"
    """Less than its member wrote, which must never vote under the same id again."""
    RETIRED = "retired"
    """The data of a removed member."""


@dataclass(slots=True)
class Machine:
    """A machine, and the member on it."""

    name: str
    disk: Disk = Disk.EMPTY
    runs: bool = False
    """Was the process started, and has it neither been stopped nor refused to go on?"""
    member_id: int = 0
    """0 if the cluster has no member here."""
    votes: bool = False
    knows: frozenset[str] = frozenset()
    """The last known addresses of the cluster's members."""
    held: frozenset[bytes] = frozenset()
    """Acknowledged keys that the disk certainly holds."""
    clean: bool = False
    """Did SIGTERM end the process? Then its WAL files are empty."""
    lacks: str = ""
    """Lost files. They are kept aside, in case the operator finds them."""
    knows_removal: bool = False
    """Does a removed member know of its removal? Then it says so at each start."""

    @property
    def has_forgotten(self) -> bool:
        """Are the member's votes and acknowledged entries lost?"""
        return self.lacks in ("everything", "raft.db") or (
            self.lacks == "raft.db-wal" and not self.clean
        )

    @property
    def serves(self) -> bool:
        """Is it a member that runs on all its data?"""
        return self.member_id != 0 and self.runs and self.disk is Disk.WHOLE

    @property
    def available(self) -> bool:
        """Does the member count for a majority?"""
        return self.votes and self.serves


@dataclass(slots=True)
class Cluster:
    """All machines, and the quorum of their members."""

    founding: Founding
    machines: dict[str, Machine] = field(default_factory=dict)

    @property
    def members(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.member_id]

    @property
    def voters(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.votes]

    @property
    def available(self) -> list[Machine]:
        return [machine for machine in self.machines.values() if machine.available]

    @property
    def can_write(self) -> bool:
        """Do a majority of the voters run, each with all its data?"""
        return bool(self.voters) and len(self.available) > len(self.voters) // 2

    @property
    def failures_tolerated(self) -> int:
        """Number of further voters that may fail without stopping writes."""
        return max(0, len(self.available) - len(self.voters) // 2 - 1)

    @property
    def can_come_back(self) -> bool:
        """Could the cluster write if all machines with complete data were started?"""
        whole = sum(voter.disk is Disk.WHOLE for voter in self.voters)
        return bool(self.voters) and whole > len(self.voters) // 2

    @property
    def in_trouble(self) -> bool:
        """Does any machine fail to do its part?"""
        return any(not machine.serves for machine in self.members)

    def survives_removal(self, machine: Machine) -> bool:
        """Could the others write without this member?"""
        voters = [voter for voter in self.voters if voter is not machine]
        return sum(voter.available for voter in voters) > len(voters) // 2

    def survives_voter(self) -> bool:
        """Could the cluster write with a voter that is not started? A sole one may always grow."""
        return len(self.voters) == 1 or len(self.available) > (len(self.voters) + 1) // 2

    def __iter__(self) -> Iterator[Machine]:
        return iter(self.machines.values())
