"""The expiry of a node's certificates, for its operator. Any thread."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from kvshim.config.model import Config
from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import decode_file, decode_pem
from kvshim.pki.files import Pki
from kvshim.pki.served import Served
from raft.reread import Reread

WARN_DAYS: Final = 30
"""A member renews its own certificate four months before it expires, so this warns of a failure."""

_DAY_SECONDS: Final = 86_400
_SAME_EXPIRY_SECONDS: Final = 3_600
"""A CA and a certificate that were made together, with one lifetime, get one warning."""


@dataclass(frozen=True, slots=True)
class Expiry:
    """One certificate. `not_after` is Unix time in seconds.

    `kind` is member, CA, peers, peer clients or clients, or one of the last three with " (CA)".
    If the file cannot be read, `error` says why and `not_after` is 0.
    """

    kind: str
    file: str
    not_after: float
    error: str = ""

    def days_left(self, now: float) -> int:
        """Whole days until it expires; negative if it has expired."""
        return int((self.not_after - now) // _DAY_SECONDS)


def expiries(config: Config, data_dir: Path, served: Sequence[Served] = ()) -> list[Expiry]:
    """The expiry of the cluster's own certificates, and of those that flags name.

    A certificate that is `served` counts instead of its file. Its CA is listed if that expires
    first.
    """
    found = []
    for kind, file in _files(config, data_dir):
        if file.is_relative_to(data_dir) or any(each.file == file for each in served):
            found.append(_read(kind, file, served))
        else:
            found.append(_outside(kind, file).get())
        if kind not in ("member", "CA"):
            found += _earlier_ca(found[-1], served)
    return found


def warnings(found: Sequence[Expiry], now: float | None = None) -> list[str]:
    """A message for each certificate that the operator has to renew or repair."""
    now = time.time() if now is None else now
    texts = []
    for expiry in found:
        subject = f"the certificate for {expiry.kind} in {expiry.file}"
        days = expiry.days_left(now)
        if expiry.error:
            texts.append(f"{subject} cannot be read: {expiry.error}")
        elif expiry.not_after <= now:
            texts.append(f"{subject} has expired")
        elif days < WARN_DAYS:
            texts.append(f"{subject} expires in {days} days")
    return texts


def _files(config: Config, data_dir: Path) -> Iterator[tuple[str, Path]]:
    pki = Pki.of(data_dir)
    if pki.exists():
        yield "member", pki.node_file
        yield "CA", pki.ca_file
    elif config.peer_tls.cert_file is not None:
        yield "peers", config.peer_tls.cert_file
        dialling = config.peer_tls.client_cert_file
        if dialling is not None and dialling != config.peer_tls.cert_file:
            yield "peer clients", dialling
    if config.client_tls.cert_file is not None:
        yield "clients", config.client_tls.cert_file


def _earlier_ca(leaf: Expiry, served: Sequence[Served]) -> list[Expiry]:
    try:
        from kvshim.pki.ca_expiry import first_ca_to_expire  # only for the files of flags

        cas = (first_ca_to_expire(each) for each in served if str(each.file) == leaf.file)
        ca = min(filter(None, cas), default=None)
    except OSError, PkiError:  # out of file descriptors: the next call tries again
        return []
    if ca is None or ca.not_after > leaf.not_after - _SAME_EXPIRY_SECONDS:
        return []
    return [Expiry(f"{leaf.kind} (CA)", str(ca.file), ca.not_after)]


@cache
def _outside(kind: str, file: Path) -> Reread[Expiry]:
    unknown = Expiry(kind, str(file), 0.0, "it is not responding")
    return Reread([file], unknown, lambda _: _read(kind, file, ()))


def _read(kind: str, file: Path, served: Sequence[Served]) -> Expiry:
    """Read the first certificate of a file, which is the leaf; CAs follow it."""
    try:
        found = [decode_pem(each.pem) for each in served if each.file == file] or [
            decode_file(file)
        ]
        return Expiry(kind, str(file), min(each.validity.not_after for each in found))
    except OSError as error:
        return Expiry(kind, str(file), 0.0, error.strerror or str(error))
    except PkiError as error:
        return Expiry(kind, str(file), 0.0, str(error))
