"""Finds the first CA whose expiry stops a listener's handshakes. Any thread.

CA files often keep retired CAs, which must cause no warning. CAs are matched by common name, since
checking signatures needs a child process. Of several with one name, the last to expire counts.
"""

from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from kvshim.pki.chains import pem_blocks
from kvshim.pki.decoding import decode_pem
from kvshim.pki.served import Served


class ChainLink(NamedTuple):
    """A certificate and its file. Ordered by expiry."""

    not_after: float
    file: Path
    name: str
    issuer_name: str


@lru_cache(maxsize=8)  # each scrape asks, and a bundle may have hundreds
def first_ca_to_expire(served: Served) -> ChainLink | None:
    """Of the CAs above the served certificate, and the trusted CA that lasts longest.

    Raises `PkiError`.
    """
    sent = list(_links(served.pem, served.file))
    trusted = sorted(_links(served.trusted, served.ca_file)) if served.ca_file else []
    by_name = {each.name: each for each in sorted(sent + trusted) if each.name}
    needed = trusted[-1:]
    link = sent[0] if sent else None
    while link and (link := by_name.pop(link.issuer_name, None)):
        needed.append(link)
    return min(needed, default=None)


def _links(text: bytes, file: Path) -> Iterator[ChainLink]:
    for block in pem_blocks(text):
        found = decode_pem(block)
        yield ChainLink(found.validity.not_after, file, found.common_name, found.issuer_name)
