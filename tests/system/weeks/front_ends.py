"""How a week of front ends differs from one of Raft members.

Each healthy front end that reaches the database writes, whatever happens to the others. Its files
are only a cache. It has a new id at each start, and leaves its cluster when it stops.
"""

from contextlib import suppress
from typing import Any

import grpc

from kvshim.logs import LogEvent
from kvshim.node.front_ends.cache import DIFFERS
from tests.system.weeks.database import DatabaseMachine
from tests.system.weeks.machine import Machine
from tests.system.weeks.model import Effect, Harm, Model
from tests.system.weeks.site import Site, say
from tests.system.weeks.steps.step import LINK

GIVE_UP_SECONDS = 15
"""A starting front end waits at most this long for the database, and then exits."""


class FrontEndModel(Model):
    """Its voters are the front ends that may be in the cluster."""

    DISABLING = frozenset()
    HOLDS_LOG = False

    def majority(self, count: int) -> int:
        return 1

    def voters_wanted(self, count: int) -> int:
        return count

    def harmed(self, *harms: Harm) -> set[str]:
        """A missing or old cache excuses nothing, and a damaged one only a restart."""
        return super().harmed(*{Harm.STORE}.intersection(harms))

    def limit_of(self, name: str, harm: Harm) -> None:
        return None

    @property
    def outvoted(self) -> set[str]:
        return self.under(Effect.ISOLATES)

    @property
    def may_miss_database(self) -> set[str]:
        return self.outvoted | {
            name for name in self.members.copy() if self.is_held(LINK.format(name))
        }


class FrontEndSite(Site):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.model = FrontEndModel()
        self.has_outside_copy = True
        self.database = DatabaseMachine(self.memory / "database", self.logs)
        self._flags += (f"--datastore-endpoint-file={self.database.url_file}",)
        self._may_give_up_until: dict[str, float] = {}
        self.chores.append(self._repair_wrong_writer)

    def is_id_of(self, name: str, member_id: int | None) -> bool:
        """A front end always answers from its own cache, whatever its id is now."""
        return True

    def distrusts(self, name: str, member_id: int) -> bool:
        return self.ids.get(name) in self.distrusted

    def supervise(self) -> None:
        for name in self.model.may_miss_database:
            self._may_give_up_until[name] = self.patience.fair_seconds + GIVE_UP_SECONDS
        super().supervise()

    def _may_exit(self, machine: Machine) -> bool:
        may_give_up = self.patience.fair_seconds < self._may_give_up_until.get(machine.name, 0)
        has_given_up = may_give_up and LogEvent.READY not in machine.output
        return has_given_up or self._has_lost_tie(machine) or super()._may_exit(machine)

    def _has_lost_tie(self, machine: Machine) -> bool:
        """Two cannot outvote a writer with unnoticed damage (docs/limits.md#front-ends)."""
        is_tie = len(self.model.members) == 2 and self.leader != machine.name
        has_differed = machine.last_exit is not None and DIFFERS in machine.last_exit.stderr
        return is_tie and has_differed and self.ids.get(self.leader) in self.distrusted

    def _repair_wrong_writer(self) -> str:
        """Do what that page says, once for each such exit."""
        for machine in filter(self._has_lost_tie, self.members):
            say("  the operator repairs the writer", self.leader)
            if not self.machines[self.leader].run("kvshim repair").refusal:
                machine.last_exit = None
        return "a tie may still come"

    def _observe_roles(self) -> None:
        self.model.voters = self.model.members - self.model.absent
        writers = []
        for machine in self.awake:
            with suppress(grpc.RpcError):
                status = self.clients[machine.name].etcd.status()
                if self.ids.get(machine.name) in self.distrusted:
                    self.distrusted.add(status.header.member_id)
                self.ids[machine.name] = status.header.member_id
                if status.leader == status.header.member_id:
                    writers.append((status.raftTerm, machine.name))
        if writers and (writer := max(writers)[1]) != self.leader:
            say("  the writer is", writer)
            self.leader = writer
