"""Decides where a cluster's newest data is, and says how to continue from it. Pure.

Refusals at start, `status`, `recover` and `import` all take their advice from here.
`kvshim.node.startup.data_survey` collects the candidates, and docs/adr/0044 has the reasons.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

from kvshim.base.advice import Machine, Runner
from kvshim.base.text import shell
from kvshim.cluster.membership.reconfiguration import HEALTH_SECONDS
from raft.history import Evidence, compare_histories

ACCEPT_LOSS: Final = "--accept-data-loss"

PARTNER_MAY_BE_AHEAD: Final = (
    "this node's partner may have won the tie-breaker, and accepted writes without it"
)
AFTER_A_PAIR: Final = (
    "The new cluster has no tie-breaker. Once it has two members, turn that on again with"
    " `kvshim roles --tie-breaker backups`.",
    "If it replaces the old cluster, stop the old members and keep them stopped: even one of them"
    " could continue alone (split brain).",
)


class End(NamedTuple):
    """The last entry of some data. Within one history, a greater end is newer (Raft, 5.4.1)."""

    term: int
    entry: int


class Origin(IntEnum):
    """Where a candidate is. In a tie the greater one wins, since it keeps more of the setup."""

    STORE = 1
    BACKUPS = 2
    MEMBER = 3
    THIS_NODE = 4


@dataclass(frozen=True, slots=True)
class Candidate:
    """Data from which a cluster can continue."""

    origin: Origin
    title: str
    end: End | None
    """None if only `kvshim recover` can find it out."""
    machine: Machine
    source: Sequence[str] = ()
    """The options of `kvshim restore`; empty for a member."""
    is_fork: bool = False
    """It belongs to another history than this node's data, so their ends cannot be compared."""
    may_lack_more: bool = False
    """Later entries may have existed, of which no trace is left."""
    needs_new_flags: bool = False
    """The node cannot start on the result with its old flags."""
    surplus: str = ""
    """What it has beyond this node's data, in revisions and time; empty if that is unknown."""

    @property
    def extent(self) -> str:
        """The title, and where the data ends."""
        end = f", up to entry {self.end.entry} of term {self.end.term}" if self.end else ""
        return self.title + end

    def step(self, *, accepts_loss: bool = False) -> str:
        """The clause with the complete command."""
        if self.source:
            command = f"{self.machine.kvshim('restore', *self.source)} --replace"
        else:
            command = f"{self.machine.kvshim('recover', '--from-this-node')} --yes"
            command += f" {ACCEPT_LOSS}" if accepts_loss else ""
        if self.machine.runner is Runner.SERVICE:
            start = "" if self.needs_new_flags else " && systemctl start kvshim"
            command = f"systemctl stop kvshim && {command}{start}"
        then = ", and start the node as it says" if self.needs_new_flags else ""
        return self.machine.run(command) + then


@dataclass(frozen=True, slots=True)
class DataComparison:
    """All data that one node can see."""

    candidates: Sequence[Candidate] = ()
    reached: int = 0
    """The last entry that this node is known to have had."""
    silent: Sequence[str] = ()
    """The members that do not answer."""
    running: Sequence[str] = ()
    """The members that do."""
    unchecked: Sequence[str] = ()
    """A clause for each other source that could not be compared."""
    rejoin: str = ""
    """How to replace this member; empty unless the others have a quorum without it."""
    can_start: bool = False
    """This node's data is intact, and with it the cluster has a quorum."""
    is_sole_voter: bool = False
    is_pair: bool = False
    """With a tie-breaker. A voter that provably has every write needs no recovery."""
    may_win: bool = False
    """This voter of a pair, or its running partner, is intact."""
    unverified: Sequence[str] = ()
    """The members that answer, but cannot be compared, as when TLS fails."""
    has_fork: bool = False
    """This node has recorded that another history exists, even if no candidate shows it."""

    @property
    def choices(self) -> list[Candidate]:
        """The newest candidate of this node's history, and every fork."""
        own = [each for each in self.candidates if not each.is_fork]
        # An unknown end comes first: its command compares again, and refuses if it is behind.
        own.sort(key=lambda each: (each.end is None, each.end, each.origin))
        return [*own[-1:], *(each for each in self.candidates if each.is_fork)]

    def ahead_of(self, one: Candidate) -> list[Candidate]:
        """The choices that hold entries which `one` lacks."""
        return [
            each
            for each in self.choices
            if each is not one
            and (one.is_fork or each.is_fork or (one.end and each.end and each.end > one.end))
        ]

    def loss(self, one: Candidate) -> str:
        """What continuing from a candidate would lose."""
        if one.is_fork:
            return "loses what only the other histories have"
        if one.end is None:
            return "may lose the latest writes"
        newest, parts = self.choices[0].end or one.end, []
        if (count := max(self.reached, newest.entry) - one.end.entry) > 0:
            parts.append(f"the last {count} log entries" if count > 1 else "the last log entry")
        elif newest > one.end:
            parts.append(f"the entries after term {one.end.term}")
        if len(self.choices) > 1 or self.has_fork:
            parts.append("what only the other histories have")
        if not parts and one.may_lack_more:
            return "may lose the latest writes"
        text = f"loses {' and '.join(parts) or 'no write that is known here'}"
        if one.origin is Origin.THIS_NODE and (surplus := self.choices[0].surplus):
            return f"{text} ({surplus}), and any later writes"
        return text

    def lines(self) -> Iterator[str]:
        """Each candidate, with its loss and its command."""
        for each in self.candidates:
            fork = ", another history" if each.is_fork else ""
            yield f"  {each.extent}{fork}: {self.loss(each)}"
            yield f"    {self._step(each)}"

    def advice(self) -> str:
        """What to do, as one line that begins in lower case and has no full stop."""
        if any(each.is_fork and each.origin is Origin.MEMBER for each in self.candidates):
            if not self.rejoin:
                return self.last_resort()
            return f"to keep the running cluster, {self.rejoin}; otherwise {self.last_resort()}"
        if self.can_start and (self.rejoin or self._start_loses_nothing()):
            return self._with_unchecked("there is nothing to recover: start this node")
        if self.rejoin:
            return f"replace this member, since the others have a quorum: {self.rejoin}"
        text = self.last_resort()
        if self.silent:
            text = (
                f"start {', '.join(self.silent)}, which may have newer data, and try again; if "
                f"they are permanently lost, {text}"
            )
        elif self.has_fork and not self.running:
            text = (
                "follow the advice of kvshim status on the members of the other history; if they "
                f"are permanently lost, {text}"
            )
        intact = Origin.MEMBER if self.running else Origin.THIS_NODE
        is_newest = any(one.origin is intact and not self.ahead_of(one) for one in self.candidates)
        if self.may_win and is_newest:
            first = "try again in a minute" if self.running else "start this node"
            return f"{first}, since a voter that has every write continues alone; otherwise {text}"
        return text

    def last_resort(self) -> str:
        """How to make a new cluster from the data that is left."""
        steps = [f"{each.title} ({self.loss(each)}): {self._step(each)}" for each in self.choices]
        stop = f"stop {', '.join(self.running)}, and " if self.running else ""
        if not steps:
            text = "find a backup or a snapshot for kvshim restore: no usable data was found"
        elif len(steps) == 1:
            text = f"{stop}continue from {steps[0]}"
        else:
            text = f"{stop}choose one of these histories, which differ: {'; or '.join(steps)}"
        for each in self.candidates:
            if self.is_pair and each.origin is Origin.THIS_NODE and each not in self.choices:
                text += f"; recovering {each.title} instead {self.loss(each)}"
        return self._with_unchecked(text)

    def choice_of_history(self) -> str:
        """How to keep either side of a running member's fork; empty unless both are known."""
        own = [each for each in self.candidates if each.origin is Origin.THIS_NODE]
        others = [each for each in self.choices if each.origin is Origin.MEMBER and each.is_fork]
        if not own or not others:
            return ""
        if not self.rejoin:
            return self.last_resort()
        ours, theirs = own[0], max(others, key=lambda each: each.end or End(0, 0))
        return (
            "choose a history, which discards the writes that only the other has: to keep that of "
            f"{theirs.extent}, stop {ours.machine.name}, {self.rejoin}; to keep that of "
            f"{ours.extent}, stop all members, {ours.step(accepts_loss=True)}, and do what it says"
        )

    def _start_loses_nothing(self) -> bool:
        """A sole voter elects itself, and never takes entries from a standby."""
        origins = [each.origin for each in self.choices]
        return origins == [Origin.THIS_NODE] or (
            origins == [Origin.MEMBER] and not self.is_sole_voter
        )

    def _step(self, one: Candidate) -> str:
        return one.step(accepts_loss=self.is_pair or self.has_fork or bool(self.ahead_of(one)))

    def _with_unchecked(self, text: str) -> str:
        unverified = (
            f"{name} is running, may have newer data, and cannot be compared: "
            "first check its log, the clocks and the certificates, or stop it"
            for name in self.unverified
        )
        return "; but ".join([text, *unverified, *self.unchecked])


def readd_command(member_id: int, name: str, peer_urls: Sequence[str]) -> str:
    """Replaces a member by etcd's calls. An addition is refused while connections are new."""
    add = shell("etcdctl", "member", "add", name, f"--peer-urls={','.join(peer_urls)}")
    wait = f"sleep {HEALTH_SECONDS + 1:.0f}"
    return " && ".join([f"etcdctl member remove {member_id:x}", wait, add])


def have_forked(one: End, one_committed: int, other: End, other_committed: int) -> bool:
    """Does the newer of two logs lack an entry that the other one has committed?"""
    newer, committed = (one, other_committed) if one > other else (other, one_committed)
    return compare_histories(Evidence(end=newer.entry), Evidence(committed=committed)).is_forked
