"""TLS with self-signed keys, for members without a CA. Event loop.

Front ends on one PostgreSQL trust each other in this way. Each makes a key at its start, writes its
certificate into the database, and trusts exactly the certificates there. Whoever uses the contexts
compares the certificate that a peer presented. Python's TLS reports a certificate only if it has
verified it, so the certificates in the database are the roots.
"""

import os
import ssl
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, Final

from kvshim.pki import operations
from kvshim.pki.child import in_child

_OWN_FILES: Final = "/proc/self/fd"
_SHARED_MEMORY: Final = "/dev/shm"


class CurrentContext(ssl.SSLContext):
    """A context that gives each new connection the current context.

    A context cannot drop a root, and front ends come and go for months.
    """

    current: ssl.SSLContext

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,  # noqa: FBT001, FBT002 - as in `ssl`
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Called by asyncio."""
        return self.current.wrap_bio(incoming, outgoing, server_side, server_hostname, session)


class SelfSignedTls:
    """Contexts for mutual TLS with the peers that the last call of `trust` named."""

    def __init__(self, member_id: int) -> None:
        """Create the key. It is in a file only while `ssl` reads it, unreadable to other users."""
        key, self.certificate = in_child(operations.front_end_pair, member_id)
        self._pem = key + ssl.DER_cert_to_PEM_cert(self.certificate).encode()
        self.server = CurrentContext(ssl.PROTOCOL_TLS_SERVER)
        self.client = CurrentContext(ssl.PROTOCOL_TLS_CLIENT)
        self._trusted: frozenset[bytes] | None = None
        self.trust(())

    def trust(self, certificates: Iterable[bytes]) -> None:
        """Accept new connections only with these certificates (DER).

        Invalid certificates are ignored, since nobody can present them. Raises `OSError`, and
        changes nothing, if there is no space for the key's file.
        """
        trusted = frozenset(certificates)
        if trusted != self._trusted:
            server = self._context(ssl.PROTOCOL_TLS_SERVER, trusted)
            client = self._context(ssl.PROTOCOL_TLS_CLIENT, trusted)
            self.server.current, self.client.current, self._trusted = server, client, trusted

    def _context(self, protocol: int, trusted: Iterable[bytes]) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        for certificate in trusted:
            with suppress(ValueError, ssl.SSLError):
                context.load_verify_locations(cadata=certificate)
        with _key_file() as (file, path):
            file.write(self._pem)
            file.flush()
            context.load_cert_chain(path)
        return context


@contextmanager
def _key_file() -> Iterator[tuple[IO[bytes], str]]:
    """`ssl` loads keys from files. With one in memory, a full disk locks no new peer out."""
    descriptor: int | None = None
    if sys.platform == "linux":
        with suppress(AttributeError, OSError):  # built for an old libc, or not permitted
            os.stat(_OWN_FILES)
            descriptor = os.memfd_create("kvshim-key")
    if descriptor is None:
        folder = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
        with tempfile.NamedTemporaryFile(prefix="kvshim-", dir=folder) as named:
            yield named, named.name
    else:
        with os.fdopen(descriptor, "wb") as in_memory:
            yield in_memory, f"{_OWN_FILES}/{descriptor}"
