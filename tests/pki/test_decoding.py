"""Reading certificates, with `ssl` on a tested Python and with `cryptography` on any other."""

import ssl
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import decode, decode_file
from kvshim.pki.files import Pki
from kvshim.serving.transport.tls.options import TlsOptions, expiry_warning
from raft.aio import python_version
from tests.support.authority import UNUSABLE_HOSTS, Authority
from tests.support.messages import pattern, wording


@pytest.fixture(autouse=True, params=["this Python", "untested Python"])
def python(request, monkeypatch):
    if request.param == "untested Python":
        monkeypatch.setattr(python_version, "TESTED_PYTHON", False)
        monkeypatch.delattr("_ssl._test_decode_cert", raising=False)


def test_member_certificate_is_decoded_from_its_file_and_from_der(tmp_path):
    pki = Pki.of(tmp_path)
    pki.found(0xC1, 0xA1, ["Node.example", "fd00::7"], 1_800_000_000)

    found = decode_file(pki.node_file)

    assert found == decode(pki.certificate())
    assert (found.owner(), found.common_name) == ((0xC1, 0xA1), pki.node().subject)
    assert found.hosts() == {"node.example", "fd00::7", "localhost", "127.0.0.1", "::1"}
    assert found.validity.not_after == pki.node().not_after


def test_certificate_without_a_start_date_is_decoded(tmp_path):
    begin, end = datetime(2050, 1, 1, tzinfo=UTC), datetime(9999, 1, 1, tzinfo=UTC)
    issued = Authority(tmp_path).issue("by-go", not_before=begin, not_after=end)
    # `cryptography` signs no date before 1950, and decoding checks no signature.
    der = issued.certificate.public_bytes(Encoding.DER).replace(b"20500101", b"00010101")
    issued.cert_file.write_text(ssl.DER_cert_to_PEM_cert(der))

    assert decode(der).validity.not_before == datetime(1, 1, 1, tzinfo=UTC).timestamp()
    assert decode(der).serial_number == issued.certificate.serial_number
    assert expiry_warning(TlsOptions(issued.cert_file, issued.key_file)) is None


def test_certificate_with_unreadable_hosts_keeps_its_common_name(tmp_path):
    issued = Authority(tmp_path).issue("odd", raw_hosts=UNUSABLE_HOSTS["not a name"])
    found = decode_file(issued.cert_file)
    assert (found.common_name, found.hosts()) == ("odd", set())


def test_undecodable_certificate_is_one_sentence():
    with pytest.raises(PkiError, match=pattern(wording("certificate.unreadable"))):
        decode(b"rubbish")
