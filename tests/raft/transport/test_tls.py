"""Mutual TLS with a test CA: members pass, others' certificates and none do not."""

import ssl
from pathlib import Path
from typing import Any

import pytest

from raft.transport import (
    CallPeer,
    CallRefused,
    Identity,
    PeerTransport,
    TransportOptions,
)
from raft.transport.failures import TlsReason
from raft.transport.rate_limit import Rate
from raft.types import Index, MemberId, Membership, SnapshotMeta, Term
from tests.raft.transport.members import (
    Ca,
    Host,
    Inbox,
    append,
    ca,
    heartbeat,
    host,
    hosts,
    named_as_it_says,
)
from tests.support.messages import pattern, says, wording
from tests.support.tls_clients import admitted

pytestmark = pytest.mark.ci

__all__ = ["ca"]

ONE, TWO = MemberId(1), MemberId(2)


async def member(
    number: int, tmp_path: Path, contexts: dict[str, ssl.SSLContext], **changes: Any
) -> Host:
    changes = {"authorize": named_as_it_says, **contexts, **changes}
    return await host(number, tmp_path, tls=True, **changes)


async def who(payload: bytes, peer: CallPeer) -> bytes:
    return f"{peer.member_id} {peer.certificate is not None}".encode()


async def test_messages_snapshots_and_calls_over_mutual_tls(tmp_path: Path, ca: Ca):
    one = await member(1, tmp_path, ca.contexts(1))
    two = await member(2, tmp_path, ca.contexts(2))
    async with hosts(one, two):
        one.transport.set_peers({TWO: [two.url]})
        two.transport.set_peers({ONE: [one.url]})
        await one.transport.connected(TWO)
        await two.transport.connected(ONE)

        one.transport.send([append(1, count=100, size=10_000), heartbeat(1)])
        await two.inbox.until(lambda: len(two.inbox.messages) == 2)
        assert append(1, count=100, size=10_000) in two.inbox.messages

        source = tmp_path / "copy"
        source.write_bytes(bytes(range(256)) * 20_000)
        meta = SnapshotMeta(Index(9), Term(1), Membership.of([1, 2]))
        await one.transport.send_snapshot(TWO, Term(1), meta, source)
        assert two.inbox.snapshots[0][1].read_bytes() == source.read_bytes()

        one.transport.handle("who", who)
        assert await two.transport.call(ONE, "who", b"", 5) == b"2 True"


@pytest.mark.parametrize("imposter", ["dials", "answers"])
async def test_a_member_with_anothers_certificate_is_refused(tmp_path: Path, ca: Ca, imposter: str):
    one = await member(1, tmp_path, ca.contexts(3 if imposter == "dials" else 1))
    two = await member(2, tmp_path, ca.contexts(3 if imposter == "answers" else 2))
    async with hosts(one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        wrong = 1 if imposter == "dials" else 2
        assert f"the certificate is not that of member {wrong}" in one.notes.failures[0]
        one.transport.send([heartbeat(1)])
        assert two.inbox.messages == []


async def test_a_certificate_of_another_ca_is_refused(tmp_path: Path, ca: Ca):
    one = await member(1, tmp_path, Ca(tmp_path / "other").contexts(1))
    async with hosts(one, await member(2, tmp_path, ca.contexts(2))) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert says(one.notes.failures[0], wording("peer.certificate_not_accepted"))
        assert isinstance(one.transport.status()[TWO].failure, TlsReason)


@pytest.mark.parametrize("refuser", [1, 2])
@pytest.mark.parametrize("kind", ["other", "certificate", "replaced"])
async def test_a_refusal_keeps_its_class_whichever_side_refuses(
    tmp_path: Path, ca: Ca, refuser: int, kind: str
):
    refused = 2 if refuser == 1 else 1
    reasons = {
        "other": "certificate",
        "certificate": TlsReason("no"),
        "replaced": TlsReason("no", refused),
    }
    checks = {refuser: lambda *_: reasons[kind], refused: named_as_it_says}
    one, two = [await member(n, tmp_path, ca.contexts(n), authorize=checks[n]) for n in (1, 2)]
    async with hosts(one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        failure = one.transport.status()[TWO].failure
    assert type(failure) is type(reasons[kind])
    assert getattr(failure, "replaced_member", 0) == (refused if kind == "replaced" else 0)


async def test_plain_tcp_to_a_tls_port_and_no_certificate_are_refused(tmp_path: Path, ca: Ca):
    two = await member(2, tmp_path, ca.contexts(2))
    plain = await host(1, tmp_path)
    bare = await host(1, tmp_path / "bare", client_tls=ca.bare())
    async with hosts(plain, bare, two):
        plain.transport.set_peers({TWO: [two.url.replace("https", "http")]})
        bare.transport.set_peers({TWO: [two.url]})
        await plain.notes.until(lambda: plain.notes.failures)
        await bare.notes.until(lambda: bare.notes.failures)
        assert "a member shows a certificate" in bare.notes.failures[0]


@pytest.mark.long
async def test_tls_handshakes_of_peers_are_limited_in_rate(tmp_path: Path, ca: Ca):
    slow = Rate(burst=2, per_second=0.001)
    two = await member(2, tmp_path, ca.contexts(2), handshakes=slow)
    async with hosts(two):
        assert await admitted(two.port, slow.burst) == slow.burst


async def test_a_joining_node_calls_with_its_own_tls_context(tmp_path: Path, ca: Ca):
    two = await member(2, tmp_path, ca.contexts(2))
    two.transport.handle("join", who, open_to_non_members=True)
    two.transport.handle("who", who)
    async with hosts(two):
        options = TransportOptions(tmp_path / "0")
        joiner = PeerTransport(Identity(0, 0), Inbox(), options=options)
        assert await joiner.call(two.url, "join", b"", 5, tls=ca.bare()) == b"None False"
        with pytest.raises(CallRefused, match=pattern(wording("peer.call_for_members_only"))):
            await joiner.call(two.url, "who", b"", 5, tls=ca.bare())
        with pytest.raises(ssl.SSLCertVerificationError):
            await joiner.call(two.url, "join", b"", 5, tls=Ca(tmp_path / "x").bare())


async def test_a_removal_needs_the_certificate_of_a_member(tmp_path: Path, ca: Ca):
    one = await member(1, tmp_path, ca.contexts(1))
    liar = await member(2, tmp_path, ca.contexts(3), is_removed=ONE.__eq__)
    two = await member(2, tmp_path, ca.contexts(2), is_removed=ONE.__eq__)
    async with hosts(one, liar, two):
        one.transport.set_peers({TWO: [liar.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.removals == []
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.removals)
