"""The diagnosis of a cluster: what it can do, what is wrong with it, and what to do about that.

`diagnose` turns facts that other modules gather into a `Diagnosis`. `kvshim status`, the operator's
other commands, `/readyz` and the log all take their messages from here. Pure.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from kvshim.admin.status import Cause, PairMode, Severity
from kvshim.admin.status_codes import StatusCode, Trait, has_trait, hides
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    MemberReplacement,
    any_voter,
    only_on,
    remove_step,
)
from kvshim.base.advice import Step, rarely, under
from kvshim.base.text import name_or_id
from kvshim.cluster.operator.alarm_causes import alarm_causes
from kvshim.cluster.operator.api_server_advice import with_api_server_advice
from kvshim.cluster.operator.backup_causes import without_guess
from kvshim.cluster.operator.cluster_facts import (
    LAG_ENTRIES_MAX,
    ClusterFacts,
    MemberFacts,
    Quorum,
)
from kvshim.cluster.operator.leader_causes import (
    choice_of_cluster,
    if_scaled_down,
    if_started_empty,
    missing_voters,
    recovery_steps,
    was_recovered,
)
from kvshim.cluster.operator.link_causes import held_up, with_link_advice
from kvshim.cluster.operator.pair_causes import one_copy, tie_breaker_causes, why_no_leader
from kvshim.cluster.operator.space_causes import store_causes
from kvshim.cluster.operator.tls_causes import has_other_ca, tls_causes

_CHECK_MEMBER: Final = "check that it is running and that its peer address is reachable"
_CHECK_MEMBERS: Final = "check that they are running and that their peer addresses are reachable"

_RESOLVED_FIRST: Final[dict[str, str]] = {
    StatusCode.NO_LEADER: StatusCode.REFUSES_LEADER,
    StatusCode.NOSPACE: StatusCode.FILES_LOST,  # a larger quota needs a restart of all members
}
"""A cause takes the advice of this other one, on whichever member that is reported."""


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """What the cluster can do: `can_write` is about puts, `can_read` about linearizable reads."""

    can_write: bool
    can_read: bool
    failures_tolerated: int
    causes: Sequence[Cause]
    """Sorted by severity, the most severe first."""

    @property
    def healthy(self) -> bool:
        """True if the operator does not have to act."""
        return self.can_write and all(c.severity is Severity.INFO for c in self.causes)


def diagnose(facts: ClusterFacts, reported: Iterable[Cause] = ()) -> Diagnosis:
    """Diagnose a cluster from `facts`, and from causes that other modules have `reported`."""
    reported = without_guess(tuple(reported))
    reported = _not_hidden(reported, by=reported)
    apart = {cause.member_id for cause in reported if has_trait(cause, Trait.OTHER_HISTORY)}
    facts = replace(facts, members=[replace(m, is_apart=m.id in apart) for m in facts.members])
    explained = any(map(explains_failures, reported))
    causes = [
        # Damage comes first, since it explains the others.
        *(cause for cause in reported if cause.code == StatusCode.STORE_DAMAGED),
        # Other advice may restart the member, which then loses those files.
        *(cause for cause in reported if cause.code == StatusCode.FILES_LOST),
        *tls_causes(facts.members),
        *(
            _with_advice(cause, reported)
            for cause in quorum_causes(facts, reported)
            if not explained
        ),
        *(_with_advice(cause, reported) for cause in alarm_causes(facts)),
        *store_causes(facts),
        *_not_hidden(_member_causes(facts), by=reported),
        *(cause for cause in reported if cause.code != StatusCode.LAST_RESORT),
    ]
    once: dict[tuple[str, int, str], Cause] = {}
    for cause in sorted(causes, key=lambda cause: list(Severity).index(cause.severity)):
        # Each member describes a second process by the addresses that it sees.
        text = "" if cause.code == StatusCode.RUNS_TWICE else cause.text
        once.setdefault((cause.code, cause.member_id, text), cause)
    refused = any(cause.severity is Severity.CRITICAL for cause in once.values())
    return Diagnosis(
        can_write=facts.reads and facts.writes and not refused,
        can_read=facts.reads,
        failures_tolerated=facts.failures_tolerated,
        causes=[with_api_server_advice(cause, facts) for cause in once.values()],
    )


def _not_hidden(causes: Iterable[Cause], *, by: Sequence[Cause]) -> list[Cause]:
    return [cause for cause in causes if not any(hides(reason, cause) for reason in by)]


def _with_advice(cause: Cause, reported: Sequence[Cause]) -> Cause:
    """The cause, with the advice of a reported cause that explains it or must come first."""
    may_be_damage = cause.code in (StatusCode.CORRUPT, StatusCode.LEADER_SILENT)
    for reason in reported:
        is_same_member = reason.member_id == cause.member_id
        if reason.code == _RESOLVED_FIRST.get(cause.code):
            is_printed_first = reason.code == StatusCode.FILES_LOST and is_same_member
            if is_printed_first and reason.severity is Severity.CRITICAL:
                return cause.with_advice(reason.plan)
            return cause.with_advice([Step(f"note that {reason.text}"), *reason.plan])
        if may_be_damage and is_same_member and reason.code == StatusCode.STORE_DAMAGED:
            return cause.with_advice(reason.plan)
    return with_link_advice(cause, reported)


def explains_failures(cause: Cause) -> bool:
    """Does the cause say why this member's requests fail? Those of other members are warnings."""
    return has_trait(cause, Trait.EXPLAINS_FAILURES) and cause.severity is Severity.CRITICAL


def quorum_causes(facts: ClusterFacts, reported: Sequence[Cause] = ()) -> Iterator[Cause]:
    """The causes about voters and the leader."""
    if facts.on_front_ends:
        yield from _writer_causes(facts, reported)
        return
    quorum = facts.quorum
    if not facts.writes and facts.needs_bad_links:
        yield held_up(reported)
    elif not facts.reads:
        yield _reads_fail(facts, reported)
    elif not facts.writes:
        yield _own_damage(reported) or StatusCode.WRITES_STUCK.cause(
            "reads succeed, but writes time out before a quorum has synced them to disk",
            "check the voters' disks, and look for `slow fdatasync` in their logs",
        )
    elif quorum.not_asked:
        yield StatusCode.NOT_ASKED.cause(
            f"{quorum.not_asked} of {quorum.voters} voters were not queried, so the cluster may "
            "tolerate more failures than shown",
            "list all of them in --endpoints, or pass --cluster",
        )
    elif quorum.is_alone:
        yield one_copy(facts, _missing_advice(facts))
    elif quorum.failures_tolerated == 0 and any(map(_is_missing, facts.members)):
        yield StatusCode.LAST_MAJORITY.cause(
            "the cluster will lose quorum if one more voter fails", _missing_advice(facts)
        )
    if facts.reads:
        yield from tie_breaker_causes(facts)
    yield from _voter_count_causes(facts, quorum)


def _own_damage(reported: Sequence[Cause]) -> Cause | None:
    """A damaged store may stop applying writes, however fast the disks are."""
    own = (cause for cause in reported if cause.severity is Severity.CRITICAL)
    return next((cause for cause in own if cause.code == StatusCode.STORE_DAMAGED), None)


def _reads_fail(facts: ClusterFacts, reported: Sequence[Cause] = ()) -> Cause:
    """Why a linearizable read is not answered."""
    quorum = facts.quorum
    leader = next((m for m in facts.members if m.id == facts.leader_id), None)
    if leader is None or quorum.reached + quorum.not_asked < quorum.majority:
        return why_no_leader(
            facts.members, facts.pair, recovery_steps(facts, reported), facts.machine
        )
    text = f"the leader, {leader.display_name}, is not responding"
    advice = (
        f"check whether {leader.display_name} is overloaded, stopped or partitioned from the "
        "network"
    )
    return StatusCode.LEADER_SILENT.cause(text, advice, leader.id)


def _writer_causes(facts: ClusterFacts, reported: Sequence[Cause]) -> Iterator[Cause]:
    """The counterpart of `quorum_causes` for front ends, of which one writes."""
    if not facts.reads:
        yield _reads_fail(facts)
    elif not facts.writes:
        text = "reads succeed, but writes time out waiting for PostgreSQL to commit"
        advice = "check the disk of the PostgreSQL server, and its synchronous standbys"
        needed = facts.observer_id, facts.leader_id
        for cause in reported:
            if cause.code == StatusCode.DISK_HANGS and cause.member_id in needed:
                text, advice = f"reads succeed, but writes time out: {cause.text}", cause.advice
        yield _own_damage(reported) or StatusCode.WRITES_STUCK.cause(text, advice)
    elif Quorum.of(facts.members).voters == 1:
        text = "only one front end is running, so none can take over if it fails"
        advice = "start another with the same --datastore-endpoint"
        yield StatusCode.ONE_FRONT_END.cause(text, advice)


def _voter_count_causes(facts: ClusterFacts, quorum: Quorum) -> Iterator[Cause]:
    """Advice about how many voters the cluster has."""
    advice = "add a third node" if facts.pair_mode else "add a third node, or see docs/two-nodes.md"
    if quorum.voters == 2:
        text = "a cluster of two voters tolerates no failures"
        if facts.is_remote:
            text += " unless it has a tie-breaker, which --endpoints cannot see"
            advice = "run `kvshim status` on a node, or add a third node"
        if not facts.pair_mode:
            yield StatusCode.TWO_VOTERS.cause(text, advice)
    elif quorum.voters == 1 and len(facts.members) == 2 and facts.voters_wanted > 1:
        text = "only one of the two nodes is a voter, so writes stop if it fails"
        if facts.pair_mode is PairMode.UNUSED and not facts.has_own_ca:
            learner = next(member for member in facts.members if not member.votes)
            advice = f"run `etcdctl member promote {learner.id:x}`"
        yield StatusCode.ONE_VOTER.cause(text, advice)
    elif quorum.voters % 2 == 0 and quorum.voters:
        text = f"{quorum.voters} voters tolerate no more failures than {quorum.voters - 1}"
        yield StatusCode.EVEN_VOTERS.cause(text, "use an odd number of voters")


def _member_causes(facts: ClusterFacts) -> Iterator[Cause]:
    """The causes about members, without those that `quorum_causes` covers."""
    covers_voters = not facts.reads or Quorum.of(facts.members).failures_tolerated == 0
    for member in facts.members:
        name = member.display_name
        if member.reached is None:
            continue
        if not member.reached and not member.name:
            text = f"member {name} was added but has not started yet"
            advice = f"start it, or remove it with `kvshim remove-node {member.id:x}`"
            if not facts.reads:
                advice = "start it: without a quorum, it cannot be removed"
            yield StatusCode.NOT_STARTED.cause(text, advice, member.id)
        elif member.is_apart and not member.recovered_into:
            continue
        elif not member.reached and member.recovered_into and facts.reads:
            text = (
                f"split brain: {was_recovered(member)}, but this cluster is still serving "
                "clients too"
            )
            yield StatusCode.RECOVERED.cause(text, choice_of_cluster(member), member.id)
        elif not member.reached and not (member.votes and covers_voters):
            text = f"{name} is unreachable"
            steps = [Step(_CHECK_MEMBER), *_if_lost(facts, [member])]
            yield StatusCode.NOT_REACHED.cause(text, steps, member.id)
        elif member.reached and member.votes and (member.lag_entries or 0) > LAG_ENTRIES_MAX:
            text = f"{name} is {member.lag_entries} entries behind the leader"
            advice = "it should catch up automatically; if not, check its disk and network"
            yield StatusCode.LAGGING.cause(text, advice, member.id)


def one_way(member: str, member_id: int, observer: str, failure: str | None) -> Cause:
    """A member whose connections to the member `observer` work in one direction only.

    With `failure`, `observer` cannot connect to it, for that reason. Without, it cannot connect to
    `observer`.
    """
    name = name_or_id(member, member_id)
    if failure is None:
        text = f"{name} cannot connect to {observer}, so it cannot participate in the cluster"
        advice = f"allow it to connect to the peer address of {observer}"
    else:
        text = f"{name} can connect to other members, but they cannot connect to it: {failure}"
        advice = (
            "allow them to connect to its peer address; until then it receives no data and cannot "
            "vote"
        )
    return StatusCode.ONE_WAY.cause(text, advice, member_id)


def rehearsal() -> Cause:
    """The note for a cluster that `kvshim restore --rehearse` made."""
    text = "this cluster is a restore rehearsal and does not send backups"
    delete = Step(
        "stop it and delete its data directory",
        condition="when you are done",
        loses=only_on("the rehearsal"),
    )
    return StatusCode.REHEARSAL.cause(text, [delete])


def runs_twice(member: str, member_id: int, first: str, second: str) -> Cause:
    """Two processes have the data of one member. Their order does not show which is the copy."""
    process = f"the process at {first}" if first else "one process"
    return StatusCode.RUNS_TWICE.cause(
        f"{member} was started on two machines: {process} connected first and keeps "
        f"running, and the one at {second} was refused",
        "keep both data directories, since either may have writes that the other lacks; the "
        "refused process has printed a comparison and the choices in its log",
        member_id,
    )


def requests_stalled(member: str, member_id: int, behind: int, *, sees_leader: bool) -> Cause:
    """The cluster is serving, but requests to one member are stalled.

    `behind` counts the entries that it has to apply. `sees_leader` is True if it is in contact
    with the leader.
    """
    name = name_or_id(member, member_id)
    if sees_leader:
        reason = f"it still has {behind} entries to apply" if behind else "it is slow to answer"
        advice = "it should catch up automatically; if not, check its log"
    else:
        reason = "it has lost contact with the leader, although other members have not"
        advice = f"restore connectivity between {name} and the leader"
    text = f"requests to {name} are stalled: {reason}"
    return StatusCode.NODE_WAITS.cause(text, advice, member_id)


def no_data(member: str, member_id: int, voters: Iterable[str]) -> Cause:
    """The operator requested a change on a member without data, which cannot propose it."""
    text = f"{name_or_id(member, member_id)} has no data, so it cannot change the cluster"
    return StatusCode.NO_DATA.cause(
        text, f"run this command on a voter: {', '.join(voters)}", member_id
    )


def certificate(member: str, member_id: int, text: str, here: Machine) -> Cause:
    """A certificate expires soon, or cannot be read."""
    advice = (
        "`kvshim certs` lists the certificates that kvshim issues and renews automatically; renew "
        "any others manually"
    )
    if here.pod:
        advice = "renew the chart's certificates: see docs/helm.md#renew-certificates"
    return StatusCode.CERTIFICATE.cause(f"on {member}, {text}", advice, member_id)


def _is_missing(member: MemberFacts) -> bool:
    """A voter that is merely impaired needs no bringing back: its own cause has the advice."""
    return member.votes and not replace(member, is_impaired=False).in_sync


def _may_be_lost(member: MemberFacts) -> bool:
    """Is it unreachable, without a known reason?"""
    has_reason = member.recovered_into or member.is_apart or has_other_ca(member)
    return member.reached is False and not has_reason


def _missing_advice(facts: ClusterFacts) -> list[Step]:
    if_lost = _if_lost(facts, filter(_is_missing, facts.members))
    return [*map(Step, _bring_back(facts.members)), *if_lost, *_promote_standby(facts)]


def _bring_back(members: Sequence[MemberFacts]) -> list[str]:
    """Advice about missing voters. A voter that was recovered elsewhere does not come back."""
    missing = [m for m in members if _is_missing(m) and not m.recovered_into]
    steps = []
    if down := [m for m in missing if not m.reached and not m.is_apart]:
        check = _CHECK_MEMBER if len(down) == 1 else _CHECK_MEMBERS
        steps.append(f"bring back {missing_voters(down)}: {check}")
    if names := missing_voters(m for m in missing if m.reached or m.is_apart):
        steps.append(f"follow the advice in the warning about {names}")
    decide = "first decide which cluster to keep: this one, or the one that was recovered from it"
    return steps or [decide]


def _if_lost(facts: ClusterFacts, members: Iterable[MemberFacts]) -> list[Step]:
    """Advice on replacing those of the members that are unreachable."""
    lost = list(filter(_may_be_lost, members))
    if lost and facts.machine.pod and facts.reads:
        return _if_pods_lost(facts, lost)
    if not (facts.has_own_ca and facts.reads):
        return []
    steps = if_started_empty(lost)
    for member in lost:
        name = member.display_name
        new = MemberReplacement(
            member.id, member.name, Machine(name=name), any_voter(facts.machine)
        )
        # `kvshim join` refuses the data of the cluster that a first node may have begun.
        aside = [new.move_aside()] if member.is_first_node else []
        steps += under(f"if the data of {name} is lost", [*aside, new.by_token()])
    return rarely(steps)


def _if_pods_lost(facts: ClusterFacts, lost: Iterable[MemberFacts]) -> list[Step]:
    steps = if_scaled_down(facts.members, facts.machine)
    for member in lost:
        delete = facts.machine.other(member.display_name).move_data_aside()
        is_lost = f"if the volume of {member.display_name} is permanently lost"
        steps += rarely(under(is_lost, [delete]))
    return steps


def _promote_standby(facts: ClusterFacts) -> list[Step]:
    """Advice on getting a standby promoted, if the leader has not replaced a lost voter."""
    lost = [m for m in facts.members if m.votes and _may_be_lost(m)]
    if not lost or not any(m.in_sync and not m.votes and not m.is_spare for m in facts.members):
        return []
    condition = f"if {lost[0].display_name} is permanently lost and no standby takes over"
    return rarely([remove_step(lost[0].name, lost[0].id, facts.machine, condition)])
