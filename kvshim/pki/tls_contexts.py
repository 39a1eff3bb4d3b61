"""`ssl` contexts between members: mutual TLS 1.2 or newer, trusting only the cluster's CA.

The CA identifies a peer, not the host name: addresses change, and the certificate names the member,
which `authorize` checks. A context is renewed in place, so its users need not do anything: OpenSSL
copies key and certificate into each new connection. Everything runs on the event loop, which makes
that safe.
"""

import ssl
from pathlib import Path
from typing import Final

from kvshim.pki.certificates import PkiError, fingerprint
from kvshim.pki.files import Pki
from raft.system_cas import trust_system

_NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which `ssl` has no name."""


class PeerContexts:
    """This member's contexts. `server` accepts clients without a certificate, for joining calls.

    They do not check dates: use them only together with `joining.peer_trust`.
    """

    def __init__(self, pki: Pki) -> None:
        """Raises `PkiError` if the files cannot be used."""
        self._pki = pki
        self.server = _context(ssl.PROTOCOL_TLS_SERVER)
        self.client = _context(ssl.PROTOCOL_TLS_CLIENT)
        # A joining node has no certificate. A certificate that is presented must be of this CA.
        self.server.verify_mode = ssl.CERT_OPTIONAL
        for context in (self.server, self.client):
            _load_ca(context, pki.ca_certificate())
            context.verify_flags |= _NO_CHECK_TIME
        self.certificate = b""
        """The certificate that new connections present, DER."""
        self.reload()

    def reload(self) -> None:
        """Use the certificate on disk for all new connections."""
        certificate = self._pki.certificate()
        _load_node(_context(ssl.PROTOCOL_TLS_SERVER), self._pki)  # fails before anything changes
        for context in (self.server, self.client):
            _load_node(context, self._pki)
        self.certificate = certificate


def trust_file(context: ssl.SSLContext, ca_file: Path | str | None) -> None:
    """Trust each certificate in a user's CA file, as etcd does, even without its root.

    Without a file, trust the system's CAs. Raises `OSError`.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if ca_file is None:
        trust_system(context)
    else:
        context.load_verify_locations(cafile=ca_file)


def probe_context() -> ssl.SSLContext:
    """A context to fetch a server's certificates. It verifies nothing, so send nothing over it."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_NONE
    return context


def joining_context(ca_certificate: bytes) -> ssl.SSLContext:
    """A context for a node without a certificate. The server's must be of this CA (DER)."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    _load_ca(context, ca_certificate)
    return context


def survey_context(ca_certificate: bytes) -> ssl.SSLContext:
    """As `joining_context`, but whatever this machine's clock says. Send no secret over it."""
    context = joining_context(ca_certificate)
    context.verify_flags |= _NO_CHECK_TIME
    return context


def shown_ca(connection: ssl.SSLObject, ca_fingerprint: str) -> bytes:
    """Find the certificate with this fingerprint (DER) among those that the server presented.

    Raises `PkiError` if there is none: the server is not in the cluster that the token is for.
    """
    for certificate in connection.get_unverified_chain():
        if fingerprint(certificate) == ca_fingerprint:
            return certificate
    raise PkiError(
        "the server does not belong to the cluster that issued the token, so nothing was sent to "
        "it: check the address, and that nothing intercepts the connection"
    )


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    if protocol == ssl.PROTOCOL_TLS_CLIENT:
        context.check_hostname = False
    return context


def _load_ca(context: ssl.SSLContext, certificate: bytes) -> None:
    try:
        context.load_verify_locations(cadata=certificate)
    except (ValueError, ssl.SSLError) as error:
        raise PkiError(f"cannot use the CA certificate: {error}") from None


def _load_node(context: ssl.SSLContext, pki: Pki) -> None:
    try:
        context.load_cert_chain(pki.node_file)
    except (OSError, ssl.SSLError) as error:
        reason = getattr(error, "reason", None) or error.strerror
        raise PkiError(f"cannot use {pki.node_file}: {reason}") from None
