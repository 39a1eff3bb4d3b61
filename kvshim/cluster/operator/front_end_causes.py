"""The diagnosis of front ends that cannot reach each other, or keep requests waiting. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from raft.stalls import HANG_SECONDS


@dataclass(frozen=True, slots=True)
class PeerFacts:
    """A front end, as seen by the others."""

    id: int
    name: str
    peer_urls: Sequence[str] = ()
    has_random_port: bool = False


def writer_unreachable(caller: str, writer: PeerFacts, failure: str) -> Cause:
    """The front end `caller` has no connection to the writer, so its clients cannot write."""
    text = f"{caller} cannot reach the writer, {_name_and_address(writer)}: {failure}"
    return StatusCode.WRITER_UNREACHABLE.cause(text, _advice(writer), writer.id)


def writer_refuses(writer: PeerFacts, reason: str) -> Cause:
    """The writer is reachable, but rejects commands."""
    text = f"the writer, {writer.name}, is rejecting writes: {reason}"
    advice = f"run `kvshim status` on {writer.name}, or check its log"
    return StatusCode.WRITER_REFUSES.cause(text, advice, writer.id)


def peer_unreachable(caller: str, peer: PeerFacts) -> Cause:
    """The front end `caller` has no connection to another one."""
    text = (
        f"{caller} cannot connect to {_name_and_address(peer)}, so writes through {caller} fail"
        f" whenever {peer.name} is the writer"
    )
    return StatusCode.PEER_UNREACHABLE.cause(text, _advice(peer), peer.id)


def delay_causes(peer: PeerFacts, delay_seconds: float, stalled_seconds: float) -> Iterator[Cause]:
    """All front ends report these, so the texts have no figure that could differ."""
    advice = "check the disk, the load and the kernel log of that machine"
    if stalled_seconds >= HANG_SECONDS:
        text = f"{peer.name} is stalled, probably by the disk of its cache, and its clients wait"
        yield StatusCode.DISK_HANGS.cause(text, advice, peer.id)
    elif delay_seconds >= HANG_SECONDS:
        text = f"{peer.name} keeps its clients waiting, probably because its disk is slow"
        yield StatusCode.SLOW_DISK.cause(text, advice, peer.id)


def _name_and_address(peer: PeerFacts) -> str:
    return f"{peer.name} at {', '.join(peer.peer_urls) or 'an unknown address'}"


def _advice(peer: PeerFacts) -> str:
    if peer.has_random_port:
        return (
            f"that port changes at every start: give {peer.name} a fixed port, such as "
            "--listen-peer-urls=https://0.0.0.0:2380, and make it reachable from the other front "
            "ends"
        )
    return (
        "make that address reachable from the other front ends, or correct --listen-peer-urls and "
        f"--initial-advertise-peer-urls on {peer.name}"
    )
