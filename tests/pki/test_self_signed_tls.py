"""Self-signed TLS: peers connect only if they know each other's certificate."""

import errno
import ssl
import sys
import tempfile

import pytest

from kvshim.pki.decoding import decode
from kvshim.pki.self_signed_tls import SelfSignedTls


def shake_hands(
    client: ssl.SSLContext, server: ssl.SSLContext
) -> tuple[bytes | None, bytes | None]:
    """Complete a handshake and send a byte. Returns the certificates that each side saw."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    dialled = client.wrap_bio(back, there, server_side=False)
    accepted = server.wrap_bio(there, back, server_side=True)
    done: set[ssl.SSLObject] = set()
    while len(done) < 2:
        for side in {dialled, accepted} - done:
            try:
                side.do_handshake()
                done.add(side)
            except ssl.SSLWantReadError:
                continue
    accepted.write(b"!")
    assert dialled.read(1) == b"!"
    return accepted.getpeercert(binary_form=True), dialled.getpeercert(binary_form=True)


def test_self_signed_peers_see_each_others_certificates() -> None:
    one, two = SelfSignedTls(1), SelfSignedTls(2)
    one.trust([two.certificate, one.certificate])
    two.trust([b"no certificate", one.certificate])
    assert shake_hands(one.client, two.server) == (one.certificate, two.certificate)
    assert shake_hands(two.client, one.server) == (two.certificate, one.certificate)


@pytest.mark.parametrize("knowing", ["client", "server", "neither"])
def test_self_signed_peer_without_trust_is_refused(knowing: str) -> None:
    client, server = SelfSignedTls(1), SelfSignedTls(1)
    if knowing == "client":
        client.trust([server.certificate])
    elif knowing == "server":
        server.trust([client.certificate])
    with pytest.raises(ssl.SSLError):
        shake_hands(client.client, server.server)


def test_self_signed_peer_loses_trust_when_it_is_gone() -> None:
    one, two = SelfSignedTls(1), SelfSignedTls(2)
    one.trust([two.certificate])
    two.trust([one.certificate])
    assert shake_hands(one.client, two.server)
    two.trust(())
    with pytest.raises(ssl.SSLError):
        shake_hands(one.client, two.server)
    with pytest.raises(ssl.SSLError):
        shake_hands(two.client, one.server)


def test_self_signed_peer_is_trusted_once_there_is_room_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    one, two = SelfSignedTls(1), SelfSignedTls(2)
    two.trust([one.certificate])

    def refuse(**_: str) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "NamedTemporaryFile", refuse)
        patch.delattr("os.memfd_create", raising=False)
        with pytest.raises(OSError, match="No space left"):
            one.trust([two.certificate])
    one.trust([two.certificate])
    assert shake_hands(one.client, two.server)


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.parametrize("has_old_libc", [False, True])
def test_self_signed_peer_is_trusted_without_a_writable_disk(monkeypatch, tmp_path, has_old_libc):
    if has_old_libc:
        monkeypatch.delattr("os.memfd_create", raising=False)
    one, two = SelfSignedTls(1), SelfSignedTls(2)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    one.trust([two.certificate])
    two.trust([one.certificate])
    assert shake_hands(one.client, two.server)


def test_front_end_certificate_is_valid_in_1970():
    assert decode(SelfSignedTls(1).certificate).validity.holds(0)
