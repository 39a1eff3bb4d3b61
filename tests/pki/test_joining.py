"""Joining a cluster over real TLS, with tokens in a real store."""

import asyncio
import dataclasses
import ssl
import stat
import time

import pytest

from kvshim.base.errors import RequestTimedOut
from kvshim.cluster.joining import certificates
from kvshim.cluster.joining.admission import FAILED_ATTEMPTS_MAX, TOKEN_TTL_SECONDS
from kvshim.cluster.joining.joiner import JoinFailed, Newcomer, join
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.member_calls import CA_KEY
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.join_pb2 import (
    CaKeyRequest,
    JoinAnswer,
    JoinRequest,
    JoinStatement,
)
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import (
    CertificateAuthority,
    PkiError,
    key_pem,
    make_csr,
    new_key,
)
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.pki.tls_contexts import joining_context, probe_context
from kvshim.pki.tokens import JoinToken
from kvshim.store.apply.join_tokens import find_token
from kvshim.store.backend.member_file import MemberNote, write_member
from raft.transport.options import CallRefused
from tests.pki.cluster import (
    CLUSTER_ID,
    YEAR,
    Calls,
    cluster_of_one,
    dated_ca,
    join_cluster,
    make_expired,
    new_token,
    newcomer,
    recording_server,
    second_voter,
)
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until


@pytest.fixture
async def first(tmp_path):
    async with cluster_of_one(tmp_path) as voter:
        yield voter


async def test_join_with_a_token_may_be_repeated(first, tmp_path):
    data_dir = tmp_path / "second"
    token = await new_token(first)

    joined = await join_cluster(first, data_dir, token)

    assert joined.cluster_id == CLUSTER_ID
    assert [m.name for m in first.shared.members] == ["first", "second"]
    added = first.shared.members[1]
    assert (added.id, added.learner, added.managed) == (joined.member_id, True, True)
    assert tuple(added.peer_urls) == newcomer().peer_urls
    assert [peer.name for peer in joined.members] == ["first", "second"]
    pki = Pki.of(data_dir)
    assert authorize(pki.certificate(), CLUSTER_ID, joined.member_id) is None
    assert "10.0.0.2" in pki.node().hosts
    assert Joined.load(data_dir) == joined
    files = [path for path in data_dir.rglob("*") if path.is_file()]
    assert {path.name for path in files} == {"joined.json", "ca.crt", "node.pem"}
    assert {stat.S_IMODE(path.stat().st_mode) for path in files} == {0o600}

    assert await join_cluster(first, data_dir, token) is None
    assert len(first.shared.members) == 2


async def test_join_of_a_node_left_behind_by_a_recovery_says_so(first, tmp_path):
    data_dir = tmp_path / "second"
    token = await new_token(first)
    await join_cluster(first, data_dir, token)
    key = new_key()
    names = (make_csr(key), CLUSTER_ID + 1, 1, ["127.0.0.1"], first.shared.now)
    chain = tmp_path / "recovered.pem"
    certificates = (first.pki.authority().issue(*names), first.pki.ca_certificate())
    chain.write_bytes(key_pem(key) + "".join(map(ssl.DER_cert_to_PEM_cert, certificates)).encode())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain)
    async with recording_server(context) as (address, heard):
        with pytest.raises(PkiError, match=pattern(wording("join.cluster_recovered"))):
            await join(data_dir, address, token, newcomer(), Calls())
    assert heard == b""
    assert await join(data_dir, address, token, newcomer(), Calls()) is None  # no server is needed


async def test_join_admits_one_of_two_nodes_with_the_same_token(first, tmp_path):
    token = await new_token(first)
    outcomes = await asyncio.gather(
        *(join_cluster(first, tmp_path / name, token, name) for name in ("a", "b")),
        return_exceptions=True,
    )

    refused = [outcome for outcome in outcomes if isinstance(outcome, PkiError)]
    assert [str(error) for error in refused] == [wording("admission.token_used")]
    assert len(first.shared.members) == 2
    assert sum(Pki.of(tmp_path / name).exists() for name in ("a", "b")) == 1


@pytest.mark.parametrize("shows_the_real_ca", [False, True])
async def test_join_sends_nothing_to_a_man_in_the_middle(first, tmp_path, shows_the_real_ca):
    token = await new_token(first)
    other = CertificateAuthority.create(CLUSTER_ID)
    key = new_key()
    leaf = other.issue(make_csr(key), CLUSTER_ID, 1, ["127.0.0.1"], first.shared.now)
    ca = first.pki.ca_certificate() if shows_the_real_ca else other.certificate_der
    chain = tmp_path / "impostor.pem"
    chain.write_bytes(key_pem(key) + "".join(map(ssl.DER_cert_to_PEM_cert, (leaf, ca))).encode())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain)

    async with recording_server(context) as (address, heard):
        with pytest.raises(
            PkiError,
            match=pattern(wording("join.wrong_server"), wording("join.invalid_server_certificate")),
        ):
            await join(tmp_path / "second", address, token, newcomer(), Calls())

    assert heard == b""
    assert not Pki.of(tmp_path / "second").exists()


async def test_join_token_expires_by_the_clusters_clock(first, tmp_path):
    token = await new_token(first)
    first.shared.now += TOKEN_TTL_SECONDS
    with pytest.raises(PkiError, match=pattern(wording("admission.token_unknown"))):
        await join_cluster(first, tmp_path / "second", token)
    assert len(first.shared.members) == 1


async def test_join_without_a_leader_says_what_to_do(first, tmp_path, monkeypatch):
    token = await new_token(first)

    async def time_out(_):
        raise RequestTimedOut

    monkeypatch.setattr(first, "token", time_out)
    with pytest.raises(
        PkiError, match=pattern(wording("admission.cluster_unavailable", "kvshim status"))
    ):
        await join_cluster(first, tmp_path / "second", token)


async def test_join_attempts_are_limited_even_for_the_right_token(first, tmp_path):
    token = await new_token(first)
    for _ in range(FAILED_ATTEMPTS_MAX):
        with pytest.raises(PkiError, match=pattern(wording("admission.token_unknown"))):
            await join_cluster(first, tmp_path / "x", JoinToken.create(token.ca_fingerprint))
    for wrong_or_right in (JoinToken.create(token.ca_fingerprint), token):
        with pytest.raises(PkiError, match=pattern(wording("admission.too_many_tries"))):
            await join_cluster(first, tmp_path / "x", wrong_or_right)
    first.monotonic += 61
    assert await join_cluster(first, tmp_path / "x", token) is not None


async def test_join_with_a_wrong_proof_spends_no_token(first, tmp_path):
    token = await new_token(first)

    class AddressChanger(Calls):
        async def call(self, url, method, payload, timeout, *, tls):  # noqa: ASYNC109
            if method == "join":
                payload = payload.replace(b"https://10.0.0.2", b"https://10.6.6.6")
            return await super().call(url, method, payload, timeout, tls=tls)

    with pytest.raises(PkiError, match=pattern(wording("admission.wrong_proof"))):
        await join(tmp_path / "x", first.address, token, newcomer(), AddressChanger())
    assert len(first.shared.members) == 1
    assert await join_cluster(first, tmp_path / "x", token) is not None


class Recorder(Calls):
    """Records the payload of the join call, and may change or delay it."""

    def __init__(self, before_join=None, change=lambda payload: payload):
        self.before_join = before_join
        self.change = change
        self.payload = b""
        super().__init__()

    async def call(self, url, method, payload, timeout, *, tls):  # noqa: ASYNC109
        if method == "join":
            self.payload = payload
            payload = self.change(payload)
            if self.before_join:
                self.before_join()
        return await super().call(url, method, payload, timeout, tls=tls)


async def test_join_challenge_expires_after_a_minute(first, tmp_path):
    def wait():
        first.shared.now += 61

    token = await new_token(first)
    with pytest.raises(PkiError, match=pattern(wording("admission.challenge_expired"))):
        await join(tmp_path / "x", first.address, token, newcomer(), Recorder(wait))
    assert len(first.shared.members) == 1


async def test_join_refuses_a_forged_challenge(first, tmp_path):
    token = await new_token(first)

    def forge(payload):
        request = JoinRequest.FromString(payload)
        statement = JoinStatement.FromString(request.statement)
        statement.nonce = statement.nonce[:-1] + bytes([statement.nonce[-1] ^ 1])
        signed = statement.SerializeToString()
        return JoinRequest(statement=signed, proof=token.prove(signed)).SerializeToString()

    with pytest.raises(PkiError, match=pattern(wording("admission.challenge_expired"))):
        await join(tmp_path / "x", first.address, token, newcomer(), Recorder(change=forge))


async def test_join_statement_for_one_member_is_refused_by_another(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    async with second_voter(first, tmp_path / "second", joined) as second:
        await second.keeper.step()
        calls = Recorder()
        await join(tmp_path / "x", first.address, await new_token(first), newcomer("third"), calls)
        context = joining_context(first.pki.ca_certificate())
        answer = await Calls().call(
            f"https://{second.address}", "join", calls.payload, 5.0, tls=context
        )
    assert says(JoinAnswer.FromString(answer).refusal, wording("admission.wrong_proof"))


async def test_join_refuses_another_ca_from_a_malicious_member(first, tmp_path):
    token = await new_token(first)
    other = CertificateAuthority.create(CLUSTER_ID)

    class Forger(Calls):
        async def call(self, url, method, payload, timeout, *, tls):  # noqa: ASYNC109
            answer = await super().call(url, method, payload, timeout, tls=tls)
            if method == "join":
                request = JoinRequest.FromString(payload)
                csr = JoinStatement.FromString(request.statement).csr
                answer = JoinAnswer(
                    certificate=other.issue(csr, CLUSTER_ID, 7, [], first.shared.now),
                    ca_certificate=other.certificate_der,
                    cluster_id=CLUSTER_ID,
                    member_id=7,
                ).SerializeToString()
            return answer

    with pytest.raises(PkiError, match=pattern(wording("join.wrong_ca"))):
        await join(tmp_path / "x", first.address, token, newcomer(), Forger())
    assert not Pki.of(tmp_path / "x").exists()
    assert not Pki.of(tmp_path / "x").ca_file.exists()


@pytest.mark.parametrize("trouble", ["answer lost", "member not added"])
async def test_interrupted_join_continues_with_the_same_token_and_id(first, tmp_path, trouble):
    token = await new_token(first)
    first.transport.answers_lost = int(trouble == "answer lost")
    first.fail_next_add = trouble == "member not added"
    with pytest.raises(PkiError):
        await join_cluster(first, tmp_path / "second", token)

    joined = await join_cluster(first, tmp_path / "second", token)

    assert [m.id for m in first.shared.members] == [1, joined.member_id]


async def test_join_called_twice_at_once_makes_one_member(first, tmp_path):
    token = await new_token(first)
    joined = await asyncio.gather(
        *(join_cluster(first, tmp_path / "second", token) for _ in range(2))
    )
    assert joined[0].member_id == joined[1].member_id
    assert len(first.shared.members) == 2


async def test_join_with_a_second_token_makes_no_second_member(first, tmp_path):
    first.transport.answers_lost = 1
    with pytest.raises(PkiError):
        await join_cluster(first, tmp_path / "second", await new_token(first))
    first.shared.now += TOKEN_TTL_SECONDS
    await join_cluster(first, tmp_path / "second", await new_token(first))
    assert len(first.shared.members) == 2


async def test_join_works_by_another_voter_without_the_first_node(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    learner = first.shared.members[1]
    async with second_voter(first, tmp_path / "second", joined) as second:
        voter, first.shared.members[1] = first.shared.members[1], learner
        keeping = asyncio.create_task(second.keeper.run())
        await second.step_done.wait()
        assert not second.pki.ca_key_file.exists()

        first.shared.members[1] = voter
        second.step_done.clear()
        second.members_changed.set()
        await second.step_done.wait()
        keeping.cancel()
        assert stat.S_IMODE(second.pki.ca_key_file.stat().st_mode) == 0o600
        await first.stop()
        third = await join_cluster(second, tmp_path / "third", await new_token(second), "third")
    assert third.member_id not in (1, joined.member_id)
    assert len(first.shared.members) == 3


async def test_learner_gets_no_ca_key_and_sends_joining_nodes_to_a_voter(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    learner = first.shared.members[1]
    async with second_voter(first, tmp_path / "second", joined) as second:
        first.shared.members[1] = learner
        await second.keeper._fetch_ca_key()
        with pytest.raises(PkiError, match=pattern(wording("admission.not_a_voter"))):
            await second.keeper._ask_voters(*_asking_for_the_key())
        assert second.pki.authority() is None

        third = await join_cluster(second, tmp_path / "third", await new_token(first), "third")
    assert first.shared.members[2].id == third.member_id


async def test_new_voter_soon_asks_again_for_a_refused_ca_key(first, tmp_path, monkeypatch):
    async def refuse(_request, _caller):
        raise CallRefused("refused", "not yet")

    monkeypatch.setattr(certificates, "STEP_SECONDS", YEAR)
    monkeypatch.setattr(certificates, "CLOCK_CHECK_SECONDS", 0.05)
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    async with second_voter(first, tmp_path / "second", joined) as second:
        first.transport.handle(CA_KEY.name, refuse)
        keeping = asyncio.create_task(second.keeper.run())
        await second.step_done.wait()
        assert not second.pki.ca_key_file.exists()
        first.admission.serve(first.transport)
        await async_wait_until(second.pki.ca_key_file.exists, 30)
        keeping.cancel()
        await asyncio.wait([keeping])


def _asking_for_the_key():
    return CA_KEY, CaKeyRequest()


async def test_removed_member_keeps_no_rights(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    async with second_voter(first, tmp_path / "second", joined) as second:
        await first.remove(joined.member_id)
        with pytest.raises(PkiError, match=pattern(wording("peer.member_removed"))):
            await second.keeper._ask_voters(*_asking_for_the_key())
        first.shared.removed.clear()  # the accepting member does not know of the removal yet
        with pytest.raises(PkiError, match=pattern(wording("admission.not_a_member"))):
            await second.keeper._ask_voters(*_asking_for_the_key())


async def test_member_cannot_speak_for_another(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    lie = dataclasses.replace(joined, member_id=joined.member_id ^ 1)
    async with second_voter(first, tmp_path / "second", lie) as liar:
        with pytest.raises(PkiError, match=pattern(wording("certificate.other_member"))):
            await liar.keeper._ask_voters(*_asking_for_the_key())


async def test_join_of_a_wiped_machine_names_its_old_member(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    token = await new_token(first)
    with pytest.raises(PkiError, match=f"kvshim add-node --replace {joined.member_id:x}"):
        await join_cluster(first, tmp_path / "second, emptied", token)
    await first.remove(joined.member_id)
    again = await join_cluster(first, tmp_path / "second, emptied", token)
    assert again.member_id != joined.member_id


async def test_caller_without_a_certificate_can_make_only_joining_calls(first):
    context = joining_context(first.pki.ca_certificate())
    for method in ("renew", "ca-key", "client-ca"):
        with pytest.raises(CallRefused, match=pattern(wording("peer.call_for_members_only"))):
            await Calls().call(f"https://{first.address}", method, b"", 5.0, tls=context)


async def test_member_certificate_is_renewed_by_a_voter_without_a_restart(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    async with second_voter(first, tmp_path / "second", joined) as second:
        first.shared.members[1] = Member(
            id=joined.member_id, name="second", peer_urls=("https://10.9.9.9:2380",), learner=True
        )
        before = second.pki.node()
        await second.keeper.step()
        assert second.pki.node() == before  # renewal is not due yet

        first.shared.now += 0.7 * YEAR
        shown = await _certificate_shown_by(second)
        await second.keeper.step()

        after = second.pki.node()
        assert (after.member_id, after.cluster_id) == (before.member_id, before.cluster_id)
        assert after.not_after > before.not_after
        assert "10.9.9.9" in after.hosts  # the new certificate has the present addresses
        assert await _certificate_shown_by(second) == second.pki.certificate() != shown
        assert LogEvent.CERTIFICATE_RENEWED in second.lines.text


async def _certificate_shown_by(voter):
    _, writer = await asyncio.open_connection("127.0.0.1", voter.port, ssl=probe_context())
    try:
        return writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    finally:
        writer.close()


async def test_expired_member_certificate_is_renewed_by_token_with_the_same_id(first, tmp_path):
    data_dir = tmp_path / "second"
    joined = await join_cluster(first, data_dir, await new_token(first))
    pki = Pki.of(data_dir)
    async with second_voter(first, data_dir, joined) as second:
        await second.keeper._ask_voters(*_asking_for_the_key())
    make_expired(first, pki, joined.member_id)
    async with second_voter(first, data_dir, joined) as second:
        # The voter has seen a later certificate, so the node cannot ask it.
        with pytest.raises(PkiError, match=r"127\.0\.0\.1"):
            await second.keeper._ask_voters(*_asking_for_the_key())

    again = await join_cluster(first, data_dir, await new_token(first, renews=joined.member_id))

    assert again.member_id == joined.member_id
    assert pki.node().not_after > first.shared.now
    assert len(first.shared.members) == 2
    async with second_voter(first, data_dir, joined) as second:
        assert (await second.keeper._ask_voters(*_asking_for_the_key())).key


async def test_renewal_token_does_not_restore_a_removed_member(first, tmp_path):
    joined = await join_cluster(first, tmp_path / "second", await new_token(first))
    make_expired(first, Pki.of(tmp_path / "second"), joined.member_id)
    token = await new_token(first, renews=joined.member_id)
    await first.remove(joined.member_id)
    with pytest.raises(PkiError, match=pattern(wording("admission.renewed_member_gone"))):
        await join_cluster(first, tmp_path / "second", token)


async def test_renewal_token_is_good_only_for_the_members_own_data(first, tmp_path):
    data_dir = tmp_path / "second"
    joined = await join_cluster(first, data_dir, await new_token(first))
    make_expired(first, Pki.of(data_dir), joined.member_id, new_key())
    renewal = await new_token(first, renews=joined.member_id)

    with pytest.raises(
        PkiError, match=pattern(wording("admission.token_for_other_member", "--data-dir"))
    ):
        await join_cluster(first, tmp_path / "empty", renewal)
    with pytest.raises(
        PkiError,
        match=pattern(
            wording(
                "admission.data_dir_of_member",
                "kvshim add-node --renew",
                member=f"{joined.member_id:x}…",
            )
        ),
    ):
        await join_cluster(first, data_dir, await new_token(first))

    assert len(first.shared.members) == 2
    assert (await join_cluster(first, data_dir, renewal)).member_id == joined.member_id


async def test_member_that_lost_its_certificate_gets_one_by_its_token(first, tmp_path):
    data_dir = tmp_path / "second"
    joined = await join_cluster(first, data_dir, await new_token(first))
    Pki.of(data_dir).node_file.unlink()
    write_member(data_dir, MemberNote(cluster_id=CLUSTER_ID, member_id=joined.member_id))

    token = await new_token(first, renews=joined.member_id)
    again = await join(data_dir, first.address, token, newcomer("third"), Calls())

    assert (again.member_id, again.name) == (joined.member_id, "second")
    assert again.peer_urls == newcomer("second").peer_urls


async def test_node_whose_ca_has_ended_goes_on_and_says_so(tmp_path):
    async with cluster_of_one(tmp_path, founded_at=946_684_800, ca=dated_ca(946_684_800)) as first:
        await first.keeper.step()
        assert says(first.lines.text, wording("certificate.ca_expired", date="2019-12-27…"))


async def test_certificate_of_a_clock_that_was_ahead_is_replaced(first):
    now = first.shared.now
    first.shared.now += YEAR
    await first.keeper.step()
    assert first.pki.node().not_before > now

    first.shared.now = now
    await first.keeper.step()
    assert first.pki.node().holds(now)

    first.shared.now = 0  # a clock that is not set yet says nothing about certificates
    await first.keeper.step()
    assert first.pki.node().holds(now)


async def test_join_refuses_a_members_directory_and_spends_no_token(first, tmp_path):
    """A cluster that was formed by flags has no certificates."""
    token = await new_token(first)
    write_member(tmp_path, MemberNote(cluster_id=0xD0, member_id=7))
    with pytest.raises(PkiError, match=pattern(wording("join.data_dir_of_other_cluster"))):
        await join_cluster(first, tmp_path, token)
    assert await join_cluster(first, tmp_path / "second", token)


async def test_join_refuses_a_directory_of_another_cluster(first, tmp_path):
    Pki.of(tmp_path / "other").found(0xD0, 7, [], first.shared.now)
    before = (tmp_path / "other" / "pki" / "node.pem").read_bytes()
    with pytest.raises(PkiError, match=pattern(wording("join.data_dir_of_other_cluster"))):
        await join_cluster(first, tmp_path / "other", await new_token(first))
    assert (tmp_path / "other" / "pki" / "node.pem").read_bytes() == before


@pytest.mark.parametrize(
    ("urls", "sentence"),
    [
        ((), wording("admission.joiner_without_tls_address")),
        (("http://10.0.0.2:2380",), wording("admission.unreachable_url")),
        (("https://10.0.0.2:2380",) * 9, wording("admission.too_many_addresses")),
        (("nonsense",), "URL scheme"),
    ],
)
async def test_join_of_an_unreachable_node_spends_no_token(first, tmp_path, urls, sentence):
    token = await new_token(first)
    with pytest.raises(PkiError, match=pattern(sentence)):
        await join(tmp_path / "x", first.address, token, Newcomer("x", urls), Calls())
    with first.shared.store.read() as view:
        assert find_token(view, token.id).spent_by == b""


async def test_join_logs_and_stores_no_secret(first, tmp_path):
    token = await new_token(first)
    await join_cluster(first, tmp_path / "second", token)
    with first.shared.store.read() as view:
        stored = view.meta("tokens")
    assert token.secret not in stored
    assert token.text.partition(".")[0] not in first.lines.text


@pytest.mark.parametrize(
    ("days", "said"),
    [(1, wording("join.certificate_not_yet_valid")), (-400, wording("join.certificate_expired"))],
)
async def test_join_with_a_wrong_clock_names_the_clock(tmp_path, days, said):
    async with cluster_of_one(tmp_path, founded_at=time.time() + days * 86400) as first:
        token = await new_token(first)
        with pytest.raises(JoinFailed, match=pattern(wording("join.clock_differs", problem=said))):
            await join_cluster(first, tmp_path / "second", token)


@pytest.mark.parametrize(
    "ahead", [20 - time.time(), 9 * 3600, 30 * YEAR], ids=["1970", "9h", "30y"]
)
async def test_node_joins_after_a_first_start_with_a_wrong_clock(tmp_path, ahead):
    async with cluster_of_one(tmp_path, founded_at=time.time() + ahead) as first:
        await first.keeper.step()
        assert await join_cluster(first, tmp_path / "second", await new_token(first))


async def test_node_joins_a_voter_that_takes_local_time_for_utc(tmp_path):
    async with cluster_of_one(tmp_path, founded_at=time.time() + 14 * 3600) as first:
        first.shared.now += 14 * 3600
        assert await join_cluster(first, tmp_path / "second", await new_token(first))


async def test_boot_in_1970_revives_no_join_token(first, tmp_path):
    token = await new_token(first)
    first.shared.now = 20
    with pytest.raises(JoinFailed, match=pattern(wording("admission.token_unknown"))):
        await join_cluster(first, tmp_path / "second", token)
