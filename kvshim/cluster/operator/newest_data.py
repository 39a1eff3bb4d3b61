"""Decides where a cluster's newest data is, and says how to continue from it. Pure.

Refusals at start, `status`, `recover` and `import` all take their advice from here.
`kvshim.recovery.comparison.data_survey` collects the candidates, and docs/design/recovery.md has
the reasons.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final, NamedTuple

from kvshim.advice.damage_steps import MOUNT_DISK, start_empty
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    IF_COPY,
    only_on,
)
from kvshim.advice.pod_steps import stop_other_pods
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import DataLost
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

_FIND_COPY: Final = "find a backup or a snapshot for kvshim restore"
_CHOOSE: Final = Step("choose one of the following histories, which differ")
_WEIGH: Final = Step("choose between older data that is intact, and newer data that is damaged")
_WEIGH_DAMAGE: Final = Step("choose between newer and older data, which are both damaged")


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
    surplus: str = ""
    """What it has beyond this node's data, in revisions and time; empty if that is unknown."""
    label: str = ""
    """For backups, their value of `--cluster`."""
    damage: str = ""
    """For a store that fails the check, what a salvage loses."""
    keeps_damage: bool = False
    """For backups of a damaged store: a restore brings the damaged values back."""

    @property
    def is_unmatched_store(self) -> bool:
        """Is this the node's store, with other IDs than its log?"""
        return self.origin is Origin.STORE and self.is_fork

    @property
    def extent(self) -> str:
        """The title, and where the data ends."""
        end = f", up to entry {self.end.entry} of term {self.end.term}" if self.end else ""
        return self.title + end

    def steps(
        self,
        loses: str,
        *,
        accepts_loss: bool = False,
        running: Sequence[str] = (),
        options: Sequence[str] = (),
    ) -> list[Step]:
        """Make a new cluster from this data, once the `running` members are stopped.

        `options` are for `kvshim recover`.
        """
        machine, text = self.machine, f"continue from {self.title}"
        steps = [machine.stop()]
        if machine.pod:
            steps += stop_other_pods(machine.pod, running)
        elif others := [name for name in running if name != machine.name]:
            steps.append(Step(f"also stop {', '.join(others)}"))
        if self.source:
            steps += machine.restore(self.source, text, loses)
        else:
            command = machine.kvshim("recover", "--from-this-node", *options)
            command += f" {ACCEPT_LOSS}" if accepts_loss else ""
            steps.append(Step(text, command, machine, loses=loses, needs=Needs.STOPPED_NODE))
        # After a restore, clients may need certificates of a new CA, and the node new flags.
        if machine.runner is Runner.SERVICE and not self.source:
            return [*steps, machine.start()]
        return [*steps, Step("start the node as that command says", machine=machine)]


@dataclass(frozen=True, slots=True)
class DataComparison:
    """Judges all data that one node can see. `RecoveryProcedure` says what to do about it."""

    candidates: Sequence[Candidate] = ()
    reached: int = 0
    """The last entry that this node is known to have had."""
    silent: Sequence[str] = ()
    """The members that do not answer."""
    running: Sequence[str] = ()
    """The members that do."""
    unchecked: Sequence[str] = ()
    """A clause for each other source that could not be compared."""
    rejoin: Sequence[Step] = ()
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
    signs_of_life: Mapping[int, str] = field(default_factory=dict)
    """By id, a clause for each member that may be running, even as a spare or elsewhere."""
    here: Machine = field(default_factory=Machine)
    empty: Sequence[str] = ()
    """Those of `silent` at whose address a node waits without data."""

    @property
    def unreachable(self) -> list[str]:
        """The members at whose address nothing answers."""
        return [name for name in self.silent if name not in self.empty]

    @property
    def choices(self) -> list[Candidate]:
        """The newest candidate of this node's history, intact if possible, and every fork."""
        own = [each for each in self.candidates if not each.is_fork]
        # An unknown end comes first: its command compares again, and refuses if it is behind.
        own.sort(key=lambda each: (not each.damage, each.end is None, each.end, each.origin))
        return [*own[-1:], *(each for each in self.candidates if each.is_fork)]

    def ahead_of(self, one: Candidate) -> list[Candidate]:
        """The choices that hold entries which `one` lacks."""
        return [
            each
            for each in self.choices
            if each is not one
            and (one.is_fork or each.is_fork or (one.end and each.end and each.end > one.end))
        ]

    @property
    def own(self) -> Candidate | None:
        """Return this node's data, if `kvshim recover` can use it."""
        return next((each for each in self.candidates if each.origin is Origin.THIS_NODE), None)

    @property
    def ahead_of_this_node(self) -> list[Candidate]:
        """Return the choices with entries that this node, or its store alone, lacks."""
        local = (
            each for each in self.candidates if each.origin in (Origin.THIS_NODE, Origin.STORE)
        )
        return [other for each in local for other in self.ahead_of(each)]

    @property
    def forked_members(self) -> list[Candidate]:
        return [each for each in self.candidates if each.is_fork and each.origin is Origin.MEMBER]

    @property
    def damaged_but_newer(self) -> list[Candidate]:
        """Lost keys cannot be ranked against lost writes, so the operator sees both losses."""
        intact = self.choices[0].end if self.choices else None
        return [
            each
            for each in self.candidates
            if each.damage and intact and each.end and each.end > intact
        ]

    @property
    def is_every_member_damaged(self) -> bool:
        """Then `kvshim repair` may need this node's rows. A damaged member reports no candidate."""
        has_intact_member = any(each.origin is Origin.MEMBER for each in self.candidates)
        return bool(self.own and self.own.damage) and not has_intact_member

    @property
    def needs_no_recovery(self) -> bool:
        """A start must lose nothing. A sole voter never takes entries from a standby."""
        origins = [each.origin for each in self.choices]
        catches_up = origins == [Origin.MEMBER] and not self.is_sole_voter
        return self.can_start and (bool(self.rejoin) or origins == [Origin.THIS_NODE] or catches_up)

    @property
    def may_continue_alone(self) -> bool:
        """The intact voter of a pair wins the tie-breaker if it has every write."""
        intact = Origin.MEMBER if self.running else Origin.THIS_NODE
        is_newest = any(one.origin is intact and not self.ahead_of(one) for one in self.candidates)
        return self.may_win and is_newest

    def needs_consent(self, one: Candidate) -> bool:
        """Return whether `kvshim recover` refuses this data without --accept-data-loss."""
        may_lack_data = bool(one.damage or self.unverified or self.ahead_of(one))
        return self.is_pair or self.has_fork or may_lack_data


@dataclass(frozen=True, slots=True)
class RecoveryProcedure:
    """Turns a comparison into steps. They repeat the operator's options of `kvshim recover`."""

    data: DataComparison
    new_ca: bool = False
    backup_dir: str = ""

    def loss(self, one: Candidate) -> str:
        """What continuing from a candidate would lose."""
        if one.is_unmatched_store:
            return "any write that this store lacks"
        if one.is_fork:
            return "what only the other histories have"
        parts = []
        if one.end is not None:
            newest = (self.data.damaged_but_newer or self.data.choices)[0].end or one.end
            if (count := max(self.data.reached, newest.entry) - one.end.entry) > 0:
                parts.append(f"the last {count} log entries" if count > 1 else "the last log entry")
            elif newest > one.end:
                parts.append(f"the entries after term {one.end.term}")
        if one.origin is Origin.THIS_NODE and (surplus := self.data.choices[0].surplus):
            parts = [*(f"{part} ({surplus})" for part in parts), "any later writes"]
        elif one.end is None or one.may_lack_more:
            parts.append("any later writes" if parts else "any recent writes that this data lacks")
        if len(self.data.choices) > 1 or self.data.has_fork:
            parts.append("what only the other histories have")
        if unknown := [*self.data.silent, *self.data.unverified]:
            parts.append(only_on(" or ".join(unknown)))
        if one.damage:
            parts.append(one.damage)
        if one.keeps_damage:
            parts.append("the damaged values, which need a repair afterwards")
        return ", and ".join(parts) or "no write that is known here"

    def lines(self) -> Iterator[str]:
        """Each candidate, with its loss."""
        for each in self.data.candidates:
            fork = ", another history" if each.is_fork else ""
            yield f"  {each.extent}{fork}: loses {self.loss(each)}"

    def advice(self) -> list[Step]:
        """What to do on a stopped node."""
        if self.data.rejoin and self.data.is_every_member_damaged:
            start = self._start(
                "start this node, and follow the advice of kvshim status, since no other member"
                " reports intact data"
            )
            return [start, *under("if the start fails", self.advice_after_failed_start())]
        return self.advice_after_failed_start()

    def advice_after_failed_start(self) -> list[Step]:
        """Like `advice`, but it does not try to start a damaged node."""
        if forked := self.data.forked_members:
            return self._end_fork([each for each in self.data.choices if each not in forked])
        new_ca = under("if you want a new CA instead", self._new_cluster() if self.new_ca else [])
        if self.data.needs_no_recovery:
            start = self._start("start this node, which needs no recovery")
            return [*self._doubts(), start, *new_ca]
        if self.data.rejoin:
            return [*self.data.rejoin, *new_ca]
        attempts, procedure = self._doubts(), self._new_cluster()
        if self.data.silent:
            names = ", ".join(self.data.silent)
            attempts += self._bring_back()
            verb = "is" if len(self.data.silent) == 1 else "are"
            procedure = under(f"if {names} {verb} permanently lost", procedure)
        elif self.data.has_fork and not self.data.running:
            text = "follow the advice of kvshim status on the members of the other history"
            attempts.append(Step(text))
            procedure = under("if those members are permanently lost", procedure)
        if self.data.may_continue_alone:
            first = (
                Step("try again in a minute")
                if self.data.running
                else self._start("start this node")
            )
            text = f"{first.text}, since a voter that has every write continues alone"
            attempts.insert(0, replace(first, text=text))
            procedure = under("if no voter continues alone", procedure)
        return [*attempts, *procedure]

    def refusal_advice(self, finding: DataLost) -> list[Step]:
        """What to do about missing or damaged data. The finding says how to undo the loss."""
        return [*finding.steps, *under("if that cannot be fixed", self.advice_after_failed_start())]

    def alternatives(self) -> list[Step]:
        """How to continue from older data, for an operator who does not trust the newest."""
        advised = [*self.data.choices, *self.data.damaged_but_newer]
        older = [each for each in self.data.candidates if each not in advised]
        return [] if self.data.rejoin else self._one_of(older)

    def last_resort(self) -> list[Step]:
        """How to make a new cluster from the data that is left."""
        return [*self._doubts(), *self._new_cluster()]

    def choice_of_history(self) -> list[Step]:
        """How to keep either side of a running member's fork; empty unless both are known."""
        return self._end_fork([self.data.own]) if self.data.own and self.data.forked_members else []

    def _bring_back(self) -> Iterator[Step]:
        if names := ", ".join(self.data.unreachable):
            yield Step(f"start {names}, which may have newer data, and try again")
        if self.data.empty:
            yield Step(
                "mount it, since it may have newer data, and restart that node",
                condition=f"if the old disk of {' or '.join(self.data.empty)} still exists",
            )

    def _end_fork(self, ours: Sequence[Candidate]) -> list[Step]:
        """Forked members that have a quorum need no recovery to keep their history."""
        if not self.data.rejoin:
            return [IF_COPY, *self.last_resort()]
        theirs = max(self.data.forked_members, key=lambda each: each.end or End(0, 0))
        rejoin = under(_if_kept(theirs), self.data.rejoin)
        return [IF_COPY, *self._doubts(), _CHOOSE, *rejoin, *self._one_of(ours)]

    def _new_cluster(self) -> list[Step]:
        match self.data.choices:
            case []:
                steps = [Step(f"{_FIND_COPY}: no usable data was found")]
                if not (self.data.unchecked or self.data.running):
                    steps += [MOUNT_DISK, *start_empty(self.data.here)]
            case [store] if store.is_unmatched_store:
                find = Step(_FIND_COPY, condition="if the store came from elsewhere")
                steps = [find, *under("if you keep the store", self._steps(store))]
            case [older] if older.keeps_damage and (damaged := self.data.damaged_but_newer):
                steps = [_WEIGH_DAMAGE, *self._one_of([*damaged, older])]
            case [intact] if damaged := self.data.damaged_but_newer:
                steps = [_WEIGH, *self._one_of([intact, *damaged])]
            case [newest]:
                steps = [*self._what_this_node_lacks(), *self._steps(newest)]
            case several:
                steps = [_CHOOSE, *self._one_of([*several, *self.data.damaged_but_newer])]
        if self.data.unverified:
            return under(f"if you give up the data of {', '.join(self.data.unverified)}", steps)
        return steps

    def _what_this_node_lacks(self) -> list[Step]:
        """The voter of a pair looks intact, so it is tempting to recover it."""
        if not self.data.is_pair or (own := self.data.own) is None or own in self.data.choices:
            return []
        return [Step(f"note that recovering from {own.title} would lose {self.loss(own)}")]

    def _one_of(self, candidates: Sequence[Candidate]) -> list[Step]:
        return [step for each in candidates for step in under(_if_kept(each), self._steps(each))]

    def _start(self, text: str) -> Step:
        machine = self.data.own.machine if self.data.own else Machine()
        return replace(machine.start(), text=text)

    def _steps(self, one: Candidate) -> list[Step]:
        running = [*self.data.running, *self.data.unverified]
        options = ["--new-ca"] if self.new_ca else []
        if self.backup_dir and one.origin is Origin.THIS_NODE:
            options += ["--backup-dir", self.backup_dir]
        return one.steps(
            self.loss(one),
            accepts_loss=self.data.needs_consent(one),
            running=running,
            options=options,
        )

    def _doubts(self) -> list[Step]:
        """What the operator must check or know before any choice."""
        texts = [
            f"check the log, the clock and the certificates of {name}, which may be running with "
            "newer data, and try again; or stop it, and compare what kvshim recover shows there"
            for name in self.data.unverified
        ]
        texts += [f"note that {clause}" for clause in self.data.unchecked]
        return [Step(text) for text in texts]


def _if_kept(candidate: Candidate) -> str:
    return f"if you keep the data of {candidate.extent}"


def have_forked(one: End, one_committed: int, other: End, other_committed: int) -> bool:
    """Does the newer of two logs lack an entry that the other one has committed?"""
    newer, committed = (one, other_committed) if one > other else (other, one_committed)
    return compare_histories(Evidence(end=newer.entry), Evidence(committed=committed)).is_forked
