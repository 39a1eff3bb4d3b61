"""A member's certificate and its CA's belong together on disk."""

from pathlib import Path

import pytest

from kvshim.pki.certificates import PkiError
from kvshim.pki.files import Pki
from tests.support.messages import pattern, wording

ISSUED_AT = 1_700_000_000.0


def new_pki(path: Path, cluster_id: int) -> Pki:
    pki = Pki.of(path)
    pki.found(cluster_id, 0xFEDC_BA98_7654_3210, ["127.0.0.1"], ISSUED_AT)
    return pki


def test_certificate_file_names_cluster_and_member(tmp_path: Path) -> None:
    assert new_pki(tmp_path, 0xC1).owner() == (0xC1, 0xFEDC_BA98_7654_3210)


def test_missing_ca_certificate_is_written_again(tmp_path: Path) -> None:
    pki = new_pki(tmp_path, 0xC1)
    before = pki.ca_file.read_bytes()
    pki.ca_file.unlink()
    pki.check_ca()
    assert pki.ca_file.read_bytes() == before
    assert pki.ca_file.stat().st_mode & 0o077 == 0


def test_ca_certificate_of_another_cluster_is_refused_with_advice(tmp_path: Path) -> None:
    pki, other = new_pki(tmp_path / "own", 0xC1), new_pki(tmp_path / "other", 0xC2)
    pki.ca_file.write_bytes(other.ca_file.read_bytes())
    with pytest.raises(
        PkiError, match=pattern(wording("certificate.files_mismatch", name="ca.crt…"))
    ):
        pki.check_ca()
