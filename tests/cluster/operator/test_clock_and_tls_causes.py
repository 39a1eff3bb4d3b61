"""The status names wrong clocks, and gives TLS reasons before advice about the network."""

import ssl

import pytest

from kvshim.admin.status import TlsVerdict
from kvshim.cluster.operator.clock_causes import ClockFacts, clock_causes
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.cluster.operator.tls_causes import tls_causes, tls_verdict
from raft.transport.failures import TlsReason, describe, with_url

NOW = 1_800_000_000
EXPIRED = "TLS failed: SSLV3_ALERT_CERTIFICATE_EXPIRED"


@pytest.mark.parametrize(
    ("clocks", "expected"),
    [
        ((NOW, NOW + 30, NOW - 30), {}),
        ((NOW - 1200, NOW, NOW), {1: "clock-skew"}),
        ((NOW, NOW + 1200), {2: "clock-skew"}),
        ((20, 20, NOW), {1: "clock-wrong", 2: "clock-wrong"}),
        ((20,), {1: "clock-wrong"}),
    ],
)
def test_status_names_the_clocks_that_are_wrong(clocks, expected):
    facts = [ClockFacts(number, "m", seconds) for number, seconds in enumerate(clocks, 1)]
    assert {cause.member_id: cause.code for cause in clock_causes(facts)} == expected


def causes(*reasons):
    """Of three voters, each unreachable for its reason, if it has one."""
    members = [
        MemberFacts(
            n,
            f"m{n}",
            votes=True,
            reached=not why,
            failure=f"https://certificate:1: {why}",
            tls=TlsVerdict(failed=why == EXPIRED),
        )
        for n, why in enumerate(reasons, 1)
    ]
    serves = reasons.count("") > 1
    return diagnose(ClusterFacts(members, int(serves), reads=serves, writes=serves)).causes


def test_tls_reason_comes_before_advice_about_the_network():
    assert [cause.code for cause in causes("", "", EXPIRED)] == ["peer-tls", "last-majority"]


def test_quorum_that_fails_on_tls_gets_no_advice_to_recover():
    first = causes("", "Connection refused", EXPIRED)[0]
    assert first.code == "no-quorum"
    assert EXPIRED in first.text
    assert "recover" not in first.advice


@pytest.mark.parametrize("reason", ["Connection refused", "TLS failed: UNEXPECTED_EOF"])
def test_network_failure_is_not_blamed_on_tls(reason):
    assert [cause.code for cause in causes("", "", reason)] == ["last-majority"]


def advice_for(reason):
    failure = with_url("https://b:1", reason)
    member = MemberFacts(2, "b", True, False, failure=str(failure), tls=tls_verdict(failure))
    return [cause.advice for cause in tls_causes([member])]


def test_class_of_a_reason_decides_and_not_its_text():
    assert not advice_for("cannot resolve certificate.example to an address")
    assert "--renew" not in advice_for(TlsReason("reworded"))[0]
    assert "--renew ab`" in advice_for(TlsReason("reworded", 0xAB))[0]


@pytest.mark.parametrize(("received", "is_tls"), [(b"", False), (b"HTTP/1.1 400 Bad\r\n", True)])
def test_handshake_that_just_ends_is_not_blamed_on_tls(received, is_tls):
    incoming = ssl.MemoryBIO()
    incoming.write(received)
    incoming.write_eof()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client = context.wrap_bio(incoming, ssl.MemoryBIO(), server_hostname="peer")
    with pytest.raises(ssl.SSLError) as failed:
        client.do_handshake()
    assert bool(advice_for(describe(failed.value))) == is_tls


@pytest.mark.parametrize("votes", [False, True])
def test_member_that_answers_with_another_ca_is_not_given_up(votes):
    def losing_steps(reason):
        members = [MemberFacts(n, f"m{n}", votes=n < 3, reached=True) for n in (1, 2, 3)]
        members.append(MemberFacts(4, "m4", votes=votes, reached=False, failure=f"url: {reason}"))
        found = diagnose(ClusterFacts(members, 1, reads=True, writes=True, has_own_ca=True))
        return [step for cause in found.causes for step in cause.plan if step.loses]

    assert losing_steps("Connection refused")
    assert not losing_steps("self-signed certificate in certificate chain")
