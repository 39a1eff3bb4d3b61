"""Judges what the members say of a refused process and of the accepted one. Pure.

The order in which the two connected says nothing about their data.

docs/design/recovery.md has the reasons.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, under
from kvshim.cluster.membership.member_calls import OtherRunReply

_OTHERS_WRITES: Final = "any writes that only the other process's history has"
_STOP_OTHER: Final = Step("stop the other process, disable it, and keep its data directory")


@dataclass(frozen=True, slots=True)
class ComparedLog:
    """Compares the log of a running process with that of the refused one."""

    member_id: int
    title: str
    last_index: int
    compared_at: int = 0
    reply: OtherRunReply = field(default_factory=OtherRunReply)
    machine: Machine | None = None
    """This says where the process runs, if its log permits it to vote."""

    @property
    def confirms(self) -> bool:
        """The log holds the refused process's history, so its fork is against the other process."""
        return self.reply.is_same and 0 < self.reply.fork_index <= self.compared_at


@dataclass(frozen=True, slots=True)
class TwoProcesses:
    """Holds all that a refused process has found out about itself and the accepted one."""

    last_index: int = 0
    """The refused process's log ends here; 0 means that the log is not usable."""
    other_voters: frozenset[int] = frozenset()
    members: Sequence[ComparedLog] = ()
    other: ComparedLog | None = None
    """This is the accepted process, if it answers."""
    quorum: int = 1
    """This many of the other voters can write without this member."""

    @property
    def working_voter(self) -> Machine | None:
        """Return a voter that can replace this member, if the others have a quorum."""
        voters = [m.machine for m in self.members if m.machine and m.member_id in self.other_voters]
        return voters[0] if len(voters) >= self.quorum else None

    @property
    def has_proof(self) -> bool:
        """The members wait for this history. Only a voter's fork rules out a second vote."""
        confirming = {member.member_id for member in self.members if member.confirms}
        return bool(confirming) and self.other_voters <= confirming

    @property
    def may_return(self) -> bool:
        """There is proof, and no sign that the other history continues."""
        is_active = any(each.reply.is_connected or each.reply.has_leader for each in self.members)
        return self.has_proof and self.other is None and not is_active

    def sentences(self) -> Iterator[str]:
        """Describe both histories, and what each lacks."""
        if self.last_index:
            yield f"This log ends at entry {self.last_index}"
        for member in self.members:
            if member.confirms:
                yield (
                    f"The log of {member.title} has this history up to entry "
                    f"{member.compared_at}, and that member refuses the other process for lacking "
                    "part of it"
                )
        if self.other is None:
            yield "The other process could not be asked, and may have writes that this one lacks"
        if (log := self._other_log()) is not None:
            yield f"The log of {log.title} ends at entry {log.last_index}: {self._lack(log)}"

    def steps(self, here: Machine, rejoin: Sequence[Step]) -> list[Step]:
        """List the choices. `rejoin` replaces the member, if the others have a quorum."""
        keep = Step("leave this node stopped, disable its service or container, and keep its files")
        steps = under("if the other process should continue", [keep])
        if self.has_proof:
            start = replace(here.start(), loses=_OTHERS_WRITES)
            clients = Step("restart the API servers that used the other process")
            return steps + under("if this history should continue", [_STOP_OTHER, start, clients])
        log = self._other_log()
        is_contained = log is not None and self._is_contained_in(log)
        aside = replace(
            here.move_data_aside(),
            loses="" if is_contained else "any writes that only this directory has",
        )
        add = Step("add the machine as a new node, under another name")
        steps += under("if this machine should be an additional member", [here.stop(), aside, add])
        if rejoin:
            steps += under("if the member should run here instead", [_STOP_OTHER, *rejoin])
        may_be_needed = not rejoin or (log is not None and log.reply.differs)
        if self.last_index and may_be_needed and not is_contained:
            recover = Step(
                "make a new cluster from this node, and do what the command says",
                here.kvshim("recover", "--from-this-node"),
                here,
                loses=_OTHERS_WRITES,
                needs=Needs.STOPPED_NODE,
            )
            steps += under(
                "if this directory has the right data and the other does not",
                [_STOP_OTHER, Step("stop all other members"), here.stop(), recover],
            )
        return steps

    def _other_log(self) -> ComparedLog | None:
        """Return the log that best shows the other history."""
        others = (each for each in self.members if each.last_index and not each.confirms)
        return self.other or max(others, key=lambda each: each.last_index, default=None)

    def _is_contained_in(self, log: ComparedLog) -> bool:
        return log.reply.is_same and 0 < self.last_index <= log.compared_at

    def _lack(self, log: ComparedLog) -> str:
        if log.reply.differs:
            return (
                f"the two differ at entry {log.compared_at} or earlier, and from there on each "
                "lacks the other's entries"
            )
        if self._is_contained_in(log):
            return "it has every entry of this one"
        if log.reply.is_same:
            return (
                f"the two are equal up to entry {log.compared_at}, and each may lack the other's "
                "later entries"
            )
        return "the two cannot be compared, so each may have writes that the other lacks"
