"""Warnings about refused certificates that a trusted CA has signed, and how to reissue them."""

import ipaddress
import re
import time
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.advice import Step
from kvshim.base.text import printable, shell
from kvshim.cluster.operator.client_expiry import NAME_CHARACTERS_MAX
from kvshim.pki.decoding import DecodedCertificate
from kvshim.pki.files import Pki
from kvshim.pki.refused import OUTSIDE_DATES, Presenter, RefusedCertificates, RefusedChain

# The numbers are OpenSSL's X509_V_ERR_ codes.
_UNFIT_CA: Final = (25, 67, 79)
"""Its path length, a weak key, or it may not sign certificates."""
_HINTS: Final = {
    7: "with two CAs of one subject, it needs a key ID",
    18: "it has the subject of its CA, and no key ID",
    26: "its key usage, extended key usage or nsCertType does not allow this use",
    66: "RSA keys need 2048 bits",
}
_HOST: Final = re.compile(r"[\w.*:-]+", re.ASCII)


def refusal_causes(
    refusals: RefusedCertificates, member: str, member_id: int, data_dir: Path
) -> list[Cause]:
    """A warning for each certificate that this member refuses."""
    causes = {}
    for refusal, certificate in refusals.current():
        name = printable(certificate.common_name[:NAME_CHARACTERS_MAX])
        text = (
            f'{member} refuses the certificate "{name}" of a {refusal.presenter}, although a '
            f"trusted CA has signed it: {refusal.reason.removesuffix('.')}"
        )
        if hint := _HINTS.get(refusal.verify_code or 0):
            text += f" ({hint})"
        steps = _steps(refusal, certificate, Pki.of(data_dir))
        causes[text] = StatusCode.CERTIFICATE_REFUSED.cause(text, steps, member_id)
    return list(causes.values())


def _steps(refusal: RefusedChain, certificate: DecodedCertificate, pki: Pki) -> list[Step]:
    is_client = refusal.presenter is Presenter.CLIENT
    if refusal.verify_code is None:
        flag = "--client-cert-allowed-hostname" if is_client else "--peer-cert-allowed-*"
        text = f"reissue it with an allowed name, or add its name to {flag} and restart the node"
        return [Step(text, condition="if it should be admitted")]
    if refusal.verify_code in _UNFIT_CA:
        text = "reissue it from a CA with CA:TRUE, keyCertSign and RSA 2048 or ECDSA"
        return [Step(f"{text}, and add that CA to {refusal.ca_file}")]
    steps = []
    if refusal.verify_code in OUTSIDE_DATES:
        steps.append(Step("check the clocks"))
        if refusal.ca_file == pki.client_ca_file:
            text = "reissue it with `kvshim certs client`, or with `kvshim certs install` for K3s"
            return [*steps, Step(f"{text}, k0s or MicroK8s")]
        if certificate.validity.not_before <= time.time() <= certificate.validity.not_after:
            text = f"replace that CA with a renewed one, in {refusal.ca_file} or in the sent chain"
            return [*steps, Step(text, condition="if one of its CAs is outside its dates")]
        text = "run `kubeadm certs renew all` on its machine, and restart the control plane there"
        steps.append(Step(text, condition="if kubeadm issued it"))
    owner = "client, and restart it" if is_client else "peer, in place of its files"
    return [
        *steps,
        Step(
            "reissue it, in a folder that has the CA as ca.crt and ca.key",
            _reissue_command(refusal, certificate),
        ),
        Step(f"give reissued.crt and reissued.key to the {owner}"),
        Step(
            f"check the dates, usages and constraints of the CAs in {refusal.ca_file}",
            condition="if it is refused again",
        ),
    ]


def _reissue_command(refusal: RefusedChain, certificate: DecodedCertificate) -> str:
    """It keeps the common name, which is etcd's user, and the hosts; it adds a dialled host."""
    hosts = set(certificate.hosts())
    if refusal.host:
        hosts.add(refusal.host)
    usage = "clientAuth" if refusal.presenter is Presenter.CLIENT else "clientAuth,serverAuth"
    extensions = [
        "keyUsage=digitalSignature,keyEncipherment",
        f"extendedKeyUsage={usage}",
        "subjectKeyIdentifier=hash",
        "authorityKeyIdentifier=keyid,issuer",
    ]
    if names := ",".join(
        _alternative_name(host) for host in sorted(hosts) if _HOST.fullmatch(host)
    ):
        extensions.append(f"subjectAltName={names}")
    name = re.sub(r"[\\/+]", r"\\\g<0>", certificate.common_name)
    return (
        "openssl req -config /dev/null -x509 -CA ca.crt -CAkey ca.key -days 365 -newkey rsa:2048"
        " -noenc -keyout reissued.key -out reissued.crt -utf8 -subj "
    ) + shell(
        f"/CN={name}" if name else "/O=etcd",
        *(word for extension in extensions for word in ("-addext", extension)),
    )


def _alternative_name(host: str) -> str:
    try:
        return f"IP:{ipaddress.ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"
