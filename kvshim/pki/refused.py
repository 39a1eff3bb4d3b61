"""The refused certificates that a trusted CA has signed. Event loop.

OpenSSL checks signatures last, so its reason does not tell a stranger from a known client. A child
process checks them. Anybody can present a certificate, so all collections here are bounded, and so
is the rate of those processes.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Final

from kvshim.pki import operations
from kvshim.pki.certificates import PkiError
from kvshim.pki.child import in_child
from kvshim.pki.clock import is_set
from kvshim.pki.decoding import DecodedCertificate, decode_pem

LISTED_MAX: Final = 16
STRANGERS_MAX: Final = 256
PAUSE_SECONDS: Final = 10.0
"""Between two child processes."""
GONE_SECONDS: Final = 15 * 60.0
"""A certificate stays listed this long after its last refusal."""
OUTSIDE_DATES: Final = (9, 10)
"""OpenSSL's codes for a certificate that is not yet valid, or has expired."""


class Presenter(StrEnum):
    """Who has presented a certificate."""

    CLIENT = "client"
    CONNECTING_PEER = "connecting peer"
    LISTENING_PEER = "listening peer"


@dataclass(frozen=True, slots=True)
class RefusedChain:
    """One refusal. `chain` is what was presented and `trusted` the text of `ca_file`, both PEM."""

    presenter: Presenter
    chain: bytes
    trusted: bytes
    ca_file: Path
    reason: str
    verify_code: int | None
    """OpenSSL's; None if the flags do not allow the certificate's name."""
    host: str | None
    """The host that was dialled."""
    is_revoked: Callable[[bytes], bool] = field(compare=False)


@dataclass(slots=True)
class _Proven:
    certificate: DecodedCertificate
    refused_at: float
    is_replaced: bool | None = None
    """False once it has returned after that: several machines use its name."""


class RefusedCertificates:
    """Handshakes report here, and the status asks."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._unchecked: deque[RefusedChain] = deque(maxlen=LISTED_MAX)
        self._strangers: deque[int] = deque(maxlen=STRANGERS_MAX)
        self._proven: dict[RefusedChain, _Proven] = {}
        self._reported = asyncio.Event()

    def refused(self, refusal: RefusedChain) -> None:
        """Record a refusal, whoever has signed the certificate."""
        if refusal.verify_code in OUTSIDE_DATES and not is_set(time.time()):
            return  # status names the clock, and a new certificate would be refused too
        if (proven := self._proven.get(refusal)) is not None:
            proven.refused_at = self._clock()
            if proven.is_replaced:
                proven.is_replaced = False
        elif hash(refusal) not in self._strangers and refusal not in self._unchecked:
            self._unchecked.append(refusal)
            self._reported.set()

    def admitted(self, presenter: Presenter, name: Callable[[], str | None]) -> None:
        """An admitted certificate replaces refused ones with the same common name."""
        for refusal, proven in self._proven.items():
            is_open = refusal.presenter is presenter and proven.is_replaced is None
            if is_open and proven.certificate.common_name == name():
                proven.is_replaced = True

    def current(self) -> list[tuple[RefusedChain, DecodedCertificate]]:
        """The recent refusals of certificates that are neither replaced nor revoked."""
        self._prune()
        return [
            (refusal, proven.certificate)
            for refusal, proven in self._proven.items()
            if not proven.is_replaced and not refusal.is_revoked(refusal.chain)
        ]

    async def run(self) -> None:
        """Check new refusals until cancelled."""
        while True:
            await self._reported.wait()
            self._reported.clear()
            await self.check()
            await asyncio.sleep(PAUSE_SECONDS)

    async def check(self) -> None:
        """Find out which of the new certificates a trusted CA has signed."""
        if not (batch := list(self._unchecked)):
            return
        chains = [(each.chain, each.trusted) for each in batch]
        try:
            signed = await asyncio.to_thread(lambda: in_child(operations.signed_by_trusted, chains))
            for refusal, is_signed in zip(batch, signed, strict=True):
                if is_signed:
                    self._proven[refusal] = _Proven(decode_pem(refusal.chain), self._clock())
                else:
                    self._strangers.append(hash(refusal))
        except PkiError:
            pass  # the refusal is in the log, and its next attempt is checked again
        self._unchecked = deque((each for each in self._unchecked if each not in batch), LISTED_MAX)
        self._prune()

    def _prune(self) -> None:
        since = self._clock() - GONE_SECONDS
        recent = [each for each in self._proven.items() if each[1].refused_at > since]
        self._proven = dict(recent[-LISTED_MAX:])
