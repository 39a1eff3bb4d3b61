"""The CA for clients is the same on every voter, and makes nobody a member."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from kvshim.cli.main import main
from kvshim.cluster.joining import certificates
from kvshim.cluster.joining.joiner import Newcomer, join
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import (
    CertificateAuthority,
    PkiError,
    inspect,
    key_pem,
    load_key,
    new_key,
)
from kvshim.pki.client_ca import ClientAuthority
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.pki.tls_contexts import joining_context
from kvshim.pki.tokens import JoinToken
from raft.transport.failures import ConnectionEnded
from raft.transport.options import CallPeer, CallRefused
from tests.pki.cluster import CLUSTER_ID, Calls, Voter, cluster_of_one, dated_ca, second_voter
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

NOW = 1_800_000_000.0
DAY = 86_400.0


@pytest.fixture
async def first(tmp_path: Path) -> AsyncIterator[Voter]:
    async with cluster_of_one(tmp_path) as voter:
        yield voter


def load(der: bytes) -> x509.Certificate:
    return x509.load_der_x509_certificate(der)


def test_client_certificate_of_one_voter_is_accepted_by_the_others() -> None:
    cluster_ca = CertificateAuthority.create(0xC1)
    one, two = ClientAuthority(cluster_ca), ClientAuthority(cluster_ca)
    certificate = one.issue(new_key().public_key(), "kube-apiserver", NOW)
    load(certificate).verify_directly_issued_by(load(two.certificate_der))
    info, ca = inspect(certificate), inspect(two.certificate_der)
    assert info.subject == "kube-apiserver"
    assert info.not_after == NOW + 3650 * DAY
    assert (ca.is_ca, ca.subject) == (True, "kvshim cluster 00000000000000c1 clients")
    assert ca.not_after == inspect(cluster_ca.certificate_der).not_after
    older = ClientAuthority(dated_ca(NOW))
    longest = older.issue(new_key().public_key(), "x", NOW, validity=timedelta(days=99_999))
    assert inspect(longest).not_after == inspect(older.certificate_der).not_after


def test_client_ca_has_its_own_key_and_admits_no_members() -> None:
    cluster_ca = CertificateAuthority.create(0xC1)
    clients = ClientAuthority(cluster_ca)
    assert load(clients.certificate_der).public_key() != load_key(cluster_ca.key_pem).public_key()
    certificate = clients.issue(new_key().public_key(), "kvshim:member:a1", NOW)
    assert authorize(certificate, 0xC1, 0) == wording("certificate.not_a_member")
    other = ClientAuthority(CertificateAuthority.create(0xC1))
    with pytest.raises(InvalidSignature):
        load(certificate).verify_directly_issued_by(load(other.certificate_der))


@pytest.mark.parametrize("name", ["", " ", "a\nb", "x" * 65])
def test_client_certificate_with_an_impossible_name_is_refused(name: str) -> None:
    clients = ClientAuthority(CertificateAuthority.create(0xC1))
    with pytest.raises(
        PkiError,
        match=pattern(wording("certs.client_name_missing"), wording("certs.client_name_too_long")),
    ):
        clients.issue(new_key().public_key(), name, NOW)


async def test_client_certificate_is_refused_on_the_peer_port(first: Voter, tmp_path: Path) -> None:
    key, clients = new_key(), first.pki.client_authority()
    assert clients is not None
    certificate = clients.issue(key.public_key(), "x", first.shared.now)
    file = tmp_path / "client.pem"
    file.write_bytes(key_pem(key) + ssl.DER_cert_to_PEM_cert(certificate).encode())
    context = joining_context(first.pki.ca_certificate())
    assert await Calls().call(f"https://{first.address}", "challenge", b"", 5.0, tls=context)
    context.load_cert_chain(file)
    with pytest.raises((ConnectionEnded, ssl.SSLError)):  # even calls for joining nodes are refused
        await Calls().call(f"https://{first.address}", "challenge", b"", 5.0, tls=context)


async def test_client_ca_is_learned_from_a_voter(first: Voter, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(certificates, "STEP_SECONDS", 1000 * DAY)
    monkeypatch.setattr(certificates, "CLOCK_CHECK_SECONDS", 0.05)
    token, _ = await first.admission.make_token()
    newcomer = Newcomer("second", ("https://10.0.0.2:2380",), ("https://10.0.0.2:2379",))
    token = JoinToken.parse(token.text)
    joined = await join(tmp_path / "second", first.address, token, newcomer, Calls())
    async with second_voter(first, tmp_path / "second", joined) as second:
        first.shared.members[1] = Member(
            id=joined.member_id,
            name="second",
            peer_urls=newcomer.peer_urls,
            client_urls=("https://KV.example:2379", "https://[fd00::1]:2379"),
            learner=True,
        )
        second.keeper._serves_clients = True
        first.transport.handle("client-ca", does_not_know)
        keeping = asyncio.create_task(second.keeper.run())
        await second.step_done.wait()
        assert LogEvent.CLIENT_CA_UNKNOWN in second.lines.text
        assert not second.pki.client_ca_file.exists()
        assert {"kv.example", "fd00::1"} <= second.pki.hosts()

        first.admission.serve(first.transport)
        before = second.pki.certificate()
        await async_wait_until(lambda: LogEvent.CLIENT_CA_KNOWN in second.lines.text, 30)
        keeping.cancel()
        await second.keeper.step()
        told, own = certificate_in(second.pki.client_ca_file), first.pki.client_authority()
        assert own is not None
        assert load(told).public_key() == load(own.certificate_der).public_key()
        assert second.pki.certificate() == before, "it is renewed for no reason"
        assert not second.pki.ca_key_file.exists()


async def does_not_know(_payload: bytes, _caller: CallPeer) -> bytes:
    """The answer of a voter with an older program."""
    raise CallRefused("unknown-method", "there is no method 'client-ca'")


def certificate_in(path: Path) -> bytes:
    return ssl.PEM_cert_to_DER_cert(path.read_text())


# --- the command -----------------------------------------------------------------------------


@pytest.fixture
def voter(tmp_path: Path) -> Pki:
    pki = Pki.of(tmp_path / "data")
    pki.found(CLUSTER_ID, 1, [], NOW)
    return pki


def certs_client(tmp_path: Path, *flags: str) -> int:
    return main(["certs", "client", "--data-dir", str(tmp_path / "data"), *flags])


def test_certs_client_writes_three_files_and_prints_settings(
    voter: Pki, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "new" / "folder"
    made = set()
    for _ in range(2):  # the second run renews the certificate
        assert certs_client(tmp_path, "--into", str(folder), "--name=me") == 0
        said = capsys.readouterr().out
        for flag, name in (("cafile", "ca"), ("certfile", "client"), ("keyfile", "client")):
            kind = "key" if flag == "keyfile" else "crt"
            assert f"  --etcd-{flag}={folder}/{name}.{kind}\n" in said
        made.add((folder / "client.crt").read_bytes())
        ssl.create_default_context().load_cert_chain(folder / "client.crt", folder / "client.key")
    assert len(made) == 2
    assert certificate_in(folder / "ca.crt") == voter.ca_certificate()
    assert inspect(certificate_in(folder / "client.crt")).subject == "me"


def test_certs_lists_the_client_ca_where_it_is_used(
    voter: Pki, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = []
    for _ in range(2):
        assert main(["certs", "--data-dir", str(tmp_path / "data")]) == 0
        lines.append([line.split("  ")[0] for line in capsys.readouterr().out.splitlines()[1:-1]])
        voter.derive_client_ca()
    assert lines == [["node", "CA"], ["node", "CA", wording("certs.client_ca")]]


def test_certs_client_refuses_to_overwrite_foreign_files(
    voter: Pki, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """kubeadm keeps Kubernetes' own CA under the same name."""
    for name in ("ca.crt", "client.key"):
        folder = tmp_path / name.partition(".")[0]
        folder.mkdir()
        (folder / name).write_text("precious")
        assert certs_client(tmp_path, "--into", str(folder)) == 1
        assert says(capsys.readouterr().err, wording("certs.folder_taken"))
        assert [path.read_text() for path in folder.iterdir()] == ["precious"]


def test_certs_client_without_the_ca_key_names_the_voters(
    voter: Pki, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    voter.ca_key_file.unlink()
    assert certs_client(tmp_path, "--into", str(tmp_path / "x")) == 1
    assert says(capsys.readouterr().err, wording("certs.not_a_voter", "kvshim status"))
    assert not (tmp_path / "x").exists()


def test_client_ca_that_has_ended_signs_nothing():
    clients = ClientAuthority(dated_ca(946_684_800))
    with pytest.raises(
        PkiError, match=pattern(wording("certificate.ca_expired", date="2019-12-27…"))
    ):
        clients.issue(new_key().public_key(), "alice", NOW)


def test_certs_client_warns_of_a_clock_that_is_not_set(voter, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("time.time", lambda: 20.0)
    assert certs_client(tmp_path, "--into", str(tmp_path / "x")) == 0
    assert says(capsys.readouterr().out, wording("certs.clock_not_set"))
