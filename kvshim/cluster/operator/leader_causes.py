"""The diagnosis of a cluster without a leader. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    only_on,
)
from kvshim.advice.pod_steps import raise_replicas
from kvshim.base.advice import Step, rarely, under
from kvshim.base.text import shell
from kvshim.cluster.operator.cluster_facts import (
    ClusterFacts,
    MemberFacts,
    Quorum,
)
from kvshim.cluster.operator.tls_causes import tls_causes
from kvshim.config.url import parse_url

_IF_MAJORITY_LOST: Final = "if a majority of voters is permanently lost"


def last_resort(steps: Sequence[Step], member_id: int) -> Cause:
    """A member's result of `kvshim.cluster.operator.newest_data`, for `recovery_steps`."""
    return StatusCode.LAST_RESORT.cause("quorum may be permanently lost", steps, member_id)


def recovery_steps(facts: ClusterFacts, reported: Iterable[Cause]) -> Sequence[Step]:
    """How to continue without the quorum: the result of a comparison, or how to get one.

    Another member's result is already text, so its commands cannot be placed on a machine.
    """
    results = {c.member_id: c for c in reported if c.code == StatusCode.LAST_RESORT}
    if own := results.get(facts.observer_id):
        return own.plan
    has_no_data = any(m.is_spare and m.id == facts.observer_id for m in facts.members)
    for member in facts.members:
        if has_no_data and member.id in results:
            text = "follow the advice of kvshim status, which has found the newest data"
            return [Step(text, machine=Machine(name=member.display_name))]
    return find_newest_data(facts.machine)


def no_leader(
    members: Sequence[MemberFacts], recovery: Sequence[Step], if_lost: str = _IF_MAJORITY_LOST
) -> Cause:
    """Why the cluster has no leader. `if_lost` is the condition for the steps of `recovery`."""
    if any(member.is_front_end for member in members):
        advice = (
            "another front end normally takes over within seconds; if not, check that PostgreSQL "
            "is reachable"
        )
        return StatusCode.NO_LEADER.cause("no front end is acting as the writer", advice)
    quorum = Quorum.of(members)
    reached = f"{quorum.reached} of {quorum.voters} voters are reachable"
    if quorum.reached + quorum.not_asked < quorum.majority:
        text = f"no leader: {reached}, but quorum requires {quorum.majority}"
        if recovered := next((member for member in members if member.recovered_into), None):
            text += f"; {was_recovered(recovered)}"
            return StatusCode.NO_QUORUM.cause(text, choice_of_cluster(recovered))
        if tls := next(tls_causes(member for member in members if member.votes), None):
            return StatusCode.NO_QUORUM.cause(f"{text}; {tls.text}", tls.plan)
        steps = [Step(f"start {missing_voters(members)}, or restore network connectivity")]
        if moved := next((member for member in members if member.new_peer_url), None):
            text += f"; {moved.display_name} has the new address {moved.new_peer_url}"
            steps.append(_if_all_moved(members))
        steps += rarely([*if_started_empty(members), *under(if_lost, recovery)])
        return StatusCode.NO_QUORUM.cause(text, steps)
    damaged = [member for member in members if member.votes and member.awaits_refill]
    if quorum.reached + quorum.not_asked - len(damaged) < quorum.majority:
        return _too_few_can_vote(members, damaged, recovery)
    advice = (
        "an election normally takes a second or two; if it takes longer, check the voters' logs"
    )
    text = "no leader" if quorum.not_asked else f"no leader, although {reached}"
    return StatusCode.NO_LEADER.cause(text, advice)


def if_scaled_down(members: Iterable[MemberFacts], here: Machine) -> list[Step]:
    """In the chart, the first thing to check about members that are unreachable."""
    return raise_replicas(here.pod, {member.name: member.reached for member in members})


def _if_all_moved(members: Iterable[MemberFacts]) -> Step:
    """Members that have all moved look for each other at the old addresses."""
    entries = ",".join(
        f"{member.name}={member.new_peer_url or _without_host(member.peer_url)}"
        for member in members
        if member.name
    )
    return Step(
        f"restart every node with the flag `--initial-cluster={shell(entries)}`, in which each "
        "ADDRESS stands for the present address of that member",
        condition="if the other machines have new addresses too",
    )


def _without_host(peer_url: str) -> str:
    try:
        return str(replace(parse_url(peer_url), host="ADDRESS"))
    except ValueError:  # `etcdctl member update` accepts more than a flag does
        return "https://ADDRESS:2380"


def choice_of_cluster(recovered: MemberFacts) -> list[Step]:
    """For the old cluster of a recovered member. Nothing here shows which one is in use."""
    name = recovered.display_name
    return [
        Step("keep all data directories, and check which cluster has the writes that you need"),
        Step(
            "stop the nodes of this cluster, move their data directories aside, and join them to "
            "the new cluster",
            condition=f"if you keep the new cluster of {name}",
            loses=only_on("this cluster"),
        ),
        Step(
            "stop the nodes of the new cluster, restart this node, and follow the advice that "
            "kvshim status then gives",
            condition="if you keep this cluster",
            loses=only_on("the new cluster"),
        ),
    ]


def if_started_empty(members: Iterable[MemberFacts]) -> list[Step]:
    """Steps for an unreachable first node. If it knows no members, it runs without a peer port."""
    steps = []
    for member in members:
        if member.is_first_node and member.reached is False and not member.is_apart:
            name = member.display_name
            steps += [
                Step(
                    "stop it, since it may now serve an empty cluster, and mount its disk",
                    condition=f"if {name} was restarted on an empty disk",
                ),
                Step(
                    "stop it, since it serves old data, and treat it as permanently lost unless "
                    "you can put its current disk back",
                    condition=f"if {name} runs from an old image and lists no other member",
                ),
            ]
    return steps


def _too_few_can_vote(
    members: Sequence[MemberFacts], damaged: Sequence[MemberFacts], recovery: Sequence[Step]
) -> Cause:
    quorum = Quorum.of(members)
    text = (
        f"no leader: quorum requires {quorum.majority} votes, and {missing_voters(damaged)} "
        "cannot vote because of a damaged Raft log"
    )
    if quorum.voters - len(damaged) >= quorum.majority:
        unreachable = missing_voters(member for member in members if not member.reached)
        recovery = [Step(f"start {unreachable}"), *under("if that is not possible", recovery)]
    return StatusCode.NO_QUORUM.cause(text, recovery)


def was_recovered(member: MemberFacts) -> str:
    """The clause for a member that `kvshim recover` took out of this cluster."""
    return f"{member.display_name} was recovered into a new cluster ({member.recovered_into:x})"


def missing_voters(members: Iterable[MemberFacts]) -> str:
    """The names of the voters that are not in sync, as a list in a sentence."""
    names = [m.display_name for m in members if m.votes and not m.in_sync]
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))
