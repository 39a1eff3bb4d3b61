"""The modules of `cryptography`, each loaded on first use: a serving node needs none."""

from typing import TYPE_CHECKING

from kvshim.base.lazy import LazyModule

if TYPE_CHECKING:
    from cryptography import exceptions, x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
    from cryptography.hazmat.primitives.kdf import hkdf
    from cryptography.x509 import oid
else:
    ec = LazyModule("cryptography.hazmat.primitives.asymmetric.ec")
    ed25519 = LazyModule("cryptography.hazmat.primitives.asymmetric.ed25519")
    exceptions = LazyModule("cryptography.exceptions")
    hashes = LazyModule("cryptography.hazmat.primitives.hashes")
    hkdf = LazyModule("cryptography.hazmat.primitives.kdf.hkdf")
    oid = LazyModule("cryptography.x509.oid")
    padding = LazyModule("cryptography.hazmat.primitives.asymmetric.padding")
    rsa = LazyModule("cryptography.hazmat.primitives.asymmetric.rsa")
    serialization = LazyModule("cryptography.hazmat.primitives.serialization")
    x509 = LazyModule("cryptography.x509")

__all__ = [
    "ec",
    "ed25519",
    "exceptions",
    "hashes",
    "hkdf",
    "oid",
    "padding",
    "rsa",
    "serialization",
    "x509",
]
