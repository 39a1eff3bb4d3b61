"""Status warns of exactly the refused certificates that a trusted CA signed; its advice works."""

import shutil
import ssl
from contextlib import suppress
from dataclasses import replace

import pytest

from conformance.certificates.issuing import Pair
from conformance.certificates.probes import presenting, running
from kvshim.cluster.operator.refusal_causes import refusal_causes
from kvshim.machine.facts.local_node import node_at
from kvshim.pki.decoding import decode_file
from kvshim.pki.refused import RefusedCertificates
from kvshim.pki.served import ServedCertificates
from kvshim.serving.transport.tls.context import dialling_context, server_context
from kvshim.serving.transport.tls.options import TlsOptions
from tests.support.datastore import Kind
from tests.support.process import http_get
from tests.support.terminal import command_in, paste
from tests.support.tls_clients import shake_hands_in_memory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.xdist_group("certificates")

RECIPE = "Kubernetes' openssl recipe: RSA without `digitalSignature`"


class Verifier:
    """One side of kvshim's TLS, without a node."""

    def __init__(self, setup, *, dials):
        self._served, self._dials, self._folder = ServedCertificates(), dials, setup.ca_file.parent
        options = TlsOptions(setup.own.cert, setup.own.key, setup.ca_file, served=self._served)
        if dials:
            self._context = dialling_context(options, pytest.fail, None, verify=True)
        else:
            self._context = server_context(options, (), pytest.fail)

    async def causes(self, case, version=ssl.TLSVersion.TLSv1_3):
        """None if the certificate is admitted."""
        refusals = self._served.refusals = RefusedCertificates()
        other = presenting(
            case, ssl.PROTOCOL_TLS_SERVER if self._dials else ssl.PROTOCOL_TLS_CLIENT
        )
        other.maximum_version = version
        server, client = (other, self._context) if self._dials else (self._context, other)
        with suppress(ssl.SSLCertVerificationError):
            shake_hands_in_memory(server, client)
            return None
        await refusals.check()
        return refusal_causes(refusals, "node", 1, self._folder)


def named(setup, name):
    return next(case for case in setup.cases if case.name == name)


def reissued(case, cause, folder):
    shutil.copy(case.leaf.issuer.cert, folder / "ca.crt")
    shutil.copy(case.leaf.issuer.key, folder / "ca.key")
    paste(command_in(cause, "openssl"), cwd=folder)
    new = Pair(folder / "reissued.crt", folder / "reissued.key", case.leaf.issuer)
    before, after = decode_file(case.leaf.cert), decode_file(new.cert)
    assert after.common_name == before.common_name
    assert after.hosts() >= before.hosts()
    assert new.key.stat().st_mode & 0o077 == 0
    return replace(case, leaf=new, chain=new.cert)


@pytest.mark.parametrize(
    ("dials", "version"), [(False, "TLSv1_2"), (False, "TLSv1_3"), (True, "TLSv1_3")]
)
async def test_each_refusal_warns_unless_it_is_a_strangers(setups, dials, version):
    verifier, silent = Verifier(setups["plain"], dials=dials), set()
    for case in setups["plain"].cases:
        causes = await verifier.causes(case, ssl.TLSVersion[version])
        if causes == []:
            silent.add(case.name)
        assert all((each.text + each.advice).isprintable() for each in causes or ())
    assert silent == {case.name for case in setups["plain"].cases if case.stranger}


@pytest.mark.parametrize(
    ("name", "dials"),
    [
        ("`nsCertType=server`", False),
        ("RSA 1024 key", False),
        ("subject of its CA, no key IDs", False),
        ("second of two CAs with one subject, no key IDs", False),
        ("expired, with an odd name", False),
        ("kubeadm's client", True),
        ("other hosts", True),
    ],
)
async def test_the_advised_certificate_is_admitted(setups, tmp_path, name, dials):
    verifier, case = Verifier(setups["plain"], dials=dials), named(setups["plain"], name)
    (cause,) = await verifier.causes(case)
    assert await verifier.causes(reissued(case, {"steps": cause.steps}, tmp_path)) is None


@pytest.mark.parametrize("flaw", ["that has expired", "without `keyCertSign`", "with RSA 1024"])
async def test_no_certificate_is_advised_from_a_ca_that_is_at_fault(setups, flaw):
    setup = setups["plain"]
    (cause,) = await Verifier(setup, dials=False).causes(named(setup, f"root {flaw}"))
    assert str(setup.ca_file) in cause.advice
    assert "-CAkey" not in cause.advice


@pytest.mark.parametrize(
    "place",
    ["client", pytest.param("connecting_peer", marks=pytest.mark.nightly(part="conformance"))],
)
def test_a_node_warns_and_stays_ready_until_the_advice_is_followed(setups, tmp_path, place):
    def warnings():
        causes = node_at(probes.store.data_dir).call_json("status")["causes"]
        return [cause for cause in causes if cause["code"] == "certificate-refused"]

    case = named(setups["plain"], RECIPE)
    with running(setups["plain"], Kind.KVSHIM, tmp_path / "node") as probes:
        admits = getattr(probes, place)
        assert not admits(case)
        (cause,) = wait_until(warnings, 60, probes.store.tail)
        assert cause["severity"] == "warning"
        assert http_get(f"{probes.store.metrics_url}/readyz", timeout_seconds=60)[0] == 200
        assert admits(reissued(case, cause, tmp_path))
        assert warnings() == []
