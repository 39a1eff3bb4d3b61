"""Status warns before a CA that is in use expires, and never of a retired one."""

from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest

from kvshim.cluster.joining.certificate_expiry import expiries, warnings
from kvshim.config.loading import load
from kvshim.pki.served import ServedCertificates
from kvshim.serving.transport.tls.options import CurrentKeyPair, TlsOptions
from tests.support.authority import DAY, Authority


@pytest.mark.parametrize("side", ["", "peer-"])
@pytest.mark.parametrize(
    ("intermediate_days", "trusted", "expiring"),
    [
        pytest.param(5, [("root", 900)], "chain", id="sent intermediate"),
        pytest.param(0, [], "chain", id="expired intermediate without a CA file"),
        pytest.param(900, [("other", 900), ("root", 5)], "trusted", id="root"),
        pytest.param(900, [("other", 5)], "trusted", id="only CA of the other side"),
        pytest.param(900, [("other", 0), ("root", 900)], None, id="retired CA"),
        pytest.param(900, [("root", 900), ("root", 0)], None, id="renewed root"),
    ],
)
def test_expiry_of_a_ca_in_use_is_a_warning(tmp_path, side, intermediate_days, trusted, expiring):
    issuer = Authority(tmp_path, parent=Authority(tmp_path, "root"), days=intermediate_days)
    leaf = issuer.issue("server", not_after=datetime.now(UTC) + 365 * DAY)
    chain, ca_file = tmp_path / "chain", tmp_path / "trusted"
    chain.write_bytes(leaf.cert_pem + issuer.ca_file.read_bytes())
    cas = (Authority(tmp_path, name, days=days) for name, days in trusted)
    ca_file.write_bytes(b"".join(ca.ca_file.read_bytes() for ca in cas))
    served = ServedCertificates()
    options = TlsOptions(chain, leaf.key_file, ca_file if trusted else None, served=served)
    CurrentKeyPair(options, pytest.fail)
    config = load([f"--{side}cert-file={chain}", f"--{side}key-file={leaf.key_file}"], {}).config

    with patch("os.pipe", side_effect=OSError("no descriptors")):  # must not be remembered
        expiries(config, tmp_path, served.current())
    found = expiries(config, tmp_path, served.current())

    warned = [Path(each.file).name for each in found if warnings([each])]
    assert warned == ([expiring] if expiring else [])


def test_expiry_of_the_certificate_for_dialling_peers_is_a_warning(tmp_path):
    ca = Authority(tmp_path)
    listening, dialling = ca.issue("in", not_after=datetime.now(UTC) + 365 * DAY), ca.issue("out")
    flags = [
        f"--peer-cert-file={listening.cert_file}",
        f"--peer-key-file={listening.key_file}",
        f"--peer-client-cert-file={dialling.cert_file}",
        f"--peer-client-key-file={dialling.key_file}",
    ]
    (warning,) = warnings(expiries(load(flags, {}).config, tmp_path))
    assert str(dialling.cert_file) in warning
