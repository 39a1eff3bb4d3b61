"""The diagnosis of links that are down, slow or pass only small packets, and of DNS. Pure."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from typing import Any, Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import LINK_CODES, StatusCode
from raft.transport.link_probe import LinkFault

DOWN_SECONDS: Final = 30.0
"""Longer than members take to connect after a start, or after the network has returned."""

DOWN: Final = "down"
"""In a member's answer: why it has failed to connect for that long, by the other's id in hex."""
STEADY: Final = "steady"
"""In the leader's answer: the ids, in hex, to which it has been connected for that long."""

_OF_NAMES: Final = (LinkFault.NO_NAME_SERVER, LinkFault.WRONG_NAME)

_GUESS_THAT_IT_IS_DOWN: Final = (
    StatusCode.NO_QUORUM,
    StatusCode.LAST_MAJORITY,
    StatusCode.ONE_COPY,
)


def link_causes(
    faults: Sequence[tuple[int, int, LinkFault]], names: Mapping[int, str], leader_id: int
) -> Iterator[Cause]:
    """The causes for (sender, receiver, fault). A link of the leader has its other end's id.

    TCP uses the lower MTU of both ends, so the advice names the end with more such links. In a tie
    it names the follower: only the leader sends entries, so only its other links are tested.
    """
    yield from _name_causes(faults, names)
    links = {(frozenset((a, b)), fault): (a, b) for a, b, fault in faults}
    lossy = (ends for ends, fault in links if fault is LinkFault.LOSES_LARGE_PACKETS)
    counts = Counter(member for ends in lossy for member in ends)
    for (_, fault), (a, b) in links.items():
        ends, follower = " and ".join(sorted((names[a], names[b]))), {a: b, b: a}.get(leader_id, 0)
        match fault:
            case LinkFault.SLOW:
                text = f"the link between {ends} is slow: a transfer takes several seconds"
                advice = "wait for the transfer; writes that time out meanwhile may still commit"
                yield StatusCode.LINK_SLOW.cause(text, advice, follower)
            case LinkFault.STALLED:
                text = f"the link between {ends} passes heartbeats, but no new connections"
                advice = "check the firewalls between the two machines, and their limits on files"
                yield StatusCode.LINK_STALLED.cause(text, advice, follower)
            case LinkFault.LOSES_LARGE_PACKETS:
                text = f"the link between {ends} passes small packets, but loses large ones"
                name = names[max(a, b, key=lambda end: (counts[end], end != leader_id))]
                advice = (
                    f"lower the MTU of the network interface or VPN of {name}, for example to 1280"
                )
                yield StatusCode.LINK_LOSES_LARGE_PACKETS.cause(text, advice, follower)


def follower_causes(
    answers: Mapping[int, Mapping[str, Any]], voters: Mapping[int, str], leader_id: int
) -> Iterator[Cause]:
    """The links that are down between voters which the leader reaches, unless a fault says why.

    Every member keeps dialling all others. One that does not answer proves nothing.
    """
    steady = [m for m in voters if f"{m:x}" in answers.get(leader_id, {}).get(STEADY, ())]
    named: set[frozenset[int]] = set()
    for a, b in permutations(sorted(steady, key=voters.__getitem__), 2):
        faults = {answers.get(here, {}).get(f"{to:x}") for here, to in ((a, b), (b, a))}
        failure = answers.get(a, {}).get(DOWN, {}).get(f"{b:x}")
        if failure and {a, b} not in named and faults <= {None, *_OF_NAMES}:
            named.add(frozenset((a, b)))
            ends = " and ".join(sorted((voters[a], voters[b])))
            yield StatusCode.PEER_UNREACHABLE.cause(
                f"{voters[a]} cannot connect to {voters[b]} ({failure}), so neither can lead the"
                " other if the leader fails",
                f"allow connections in both directions between the peer addresses of {ends}: check"
                " the firewalls, and the routes of any VPN",
            )


def _name_causes(
    faults: Sequence[tuple[int, int, LinkFault]], names: Mapping[int, str]
) -> Iterator[Cause]:
    """One cause for each kind, since a name server fails for all links at once."""
    if askers := ", ".join(
        sorted({names[a] for a, _, f in faults if f is LinkFault.NO_NAME_SERVER})
    ):
        yield StatusCode.PEER_DNS.cause(
            f"DNS lookups of other members' names get no answer on {askers}",
            f"check the DNS servers in /etc/resolv.conf on {askers}",
        )
    if named := ", ".join(sorted({names[b] for _, b, f in faults if f is LinkFault.WRONG_NAME})):
        yield StatusCode.PEER_DNS.cause(
            f"DNS does not lead to {named}, so other members use the last address that worked",
            f"correct the DNS record or /etc/hosts for the peer URL of {named}",
        )


def held_up(reported: Sequence[Cause]) -> Cause:
    """Requests fail because of the links. It has the advice for the worst of them."""
    plans = (each.plan for code in LINK_CODES for each in reported if each.code == code)
    return StatusCode.WRITES_STUCK.cause(
        "requests time out, because the network holds up the data between members",
        next(plans, None) or "check the links between the members",
    )


def with_link_advice(cause: Cause, reported: Sequence[Cause]) -> Cause:
    """A cause about the quorum, with the advice for a link that makes a member seem down."""
    for link in reported:
        if (
            link.code == StatusCode.LINK_LOSES_LARGE_PACKETS
            and cause.code in _GUESS_THAT_IT_IS_DOWN
        ):
            return cause.with_advice(link.plan)
    if cause.code == StatusCode.NO_QUORUM:
        dns = [step for each in reported if each.code == StatusCode.PEER_DNS for step in each.plan]
        return cause.with_advice([*dns, *cause.plan]) if dns else cause
    return cause
