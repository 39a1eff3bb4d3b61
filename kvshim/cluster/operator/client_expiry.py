"""Warns before a certificate that a client presents expires. Event loop.

The transports report each verified certificate once per connection. Clients control these values,
so memory is bounded: one reference for each open connection, and `LISTED_MAX` certificates.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final
from weakref import WeakKeyDictionary

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.periodic import run_periodically
from kvshim.base.text import printable, utc
from kvshim.cluster.joining.certificate_expiry import WARN_DAYS
from kvshim.logs import LogEvent, Logger

LISTED_MAX: Final = 16
"""Limit on certificates in the status and the metric (earliest expiry first), and on daily logs."""

GONE_SECONDS: Final = 15 * 60.0
"""A certificate stays listed this long after its last use, so that monitoring sees a brief job."""

SHORT_LIVED_DAYS: Final = WARN_DAYS + 1
"""Such certificates are renewed automatically, and would trigger the warning from day one."""

CHECK_SECONDS: Final = 60.0
NAME_CHARACTERS_MAX: Final = 64
"""The limit of X.509 for a common name, which TLS libraries do not enforce."""

_DAY_SECONDS: Final = 86_400
_ADVICE: Final = (
    "renew it and restart the client; for K3s, k0s or MicroK8s run `kvshim certs install` on the"
    " client's machine, and if kubeadm issued it, `kubeadm certs renew all`"
)

type Use = socket.socket | asyncio.Task[Any]
"""A certificate is in use until this connection is closed, or this call has ended."""


@dataclass(frozen=True, slots=True, order=True)
class ClientCertificate:
    """`not_after` is Unix time, `name` the common name, `address` the client's host."""

    not_after: float
    name: str
    address: str

    @property
    def client(self) -> tuple[str, str]:
        return self.name, self.address

    @property
    def date(self) -> str:
        return utc(self.not_after)


class ClientExpiry:
    """The certificates of this member's clients that expire within `WARN_DAYS`."""

    def __init__(
        self, member: str, member_id: int, log: Logger, clock: Callable[[], float] = time.time
    ) -> None:
        self._member, self._member_id = member, member_id
        self._log = log
        self._clock = clock
        self._uses: WeakKeyDictionary[Use, ClientCertificate] = WeakKeyDictionary()
        self._last_used: dict[ClientCertificate, float] = {}
        self._logged: set[tuple[str, str]] = set()
        self._logged_since = 0.0
        self.listed: tuple[ClientCertificate, ...] = ()
        """Sorted by expiry. Any thread may read this."""

    def presented(self, name: str, address: str, valid: tuple[float, float], use: Use) -> None:
        """Record the verified certificate of an accepted client, and its validity period."""
        not_before, not_after = valid
        if not_after - not_before <= SHORT_LIVED_DAYS * _DAY_SECONDS:
            return
        new = ClientCertificate(not_after, printable(name[:NAME_CHARACTERS_MAX]), address)
        self._uses[use] = new
        for old in self.listed:
            is_renewed = old.client == new.client and old.not_after < new.not_after
            if is_renewed and old not in self._in_use():
                del self._last_used[old]
        self._list({new})

    async def run(self) -> None:
        """Check until cancelled: a connection may stay open for months."""

        async def step() -> None:
            self.check()

        await run_periodically(step, CHECK_SECONDS)

    def check(self) -> None:
        """List the certificates of open connections, and forget those of clients that are gone."""
        self._list(set(self._in_use()))

    def causes(self) -> list[Cause]:
        """A warning for each listed certificate."""
        self.check()
        return [self._cause(certificate) for certificate in self.listed]

    def earliest_by_name(self) -> dict[tuple[str, ...], float]:
        """The values of the metric. Any thread."""
        return {(each.name,): each.not_after for each in reversed(self.listed)}

    def _in_use(self) -> Iterator[ClientCertificate]:
        return (certificate for use, certificate in self._uses.items() if _is_open(use))

    def _list(self, in_use: set[ClientCertificate]) -> None:
        now = self._clock()
        soon = now + WARN_DAYS * _DAY_SECONDS
        used = self._last_used | {each: now for each in in_use if each.not_after < soon}
        recent = sorted(each for each, at in used.items() if now - at < GONE_SECONDS)
        self.listed = tuple(recent[:LISTED_MAX])
        self._last_used = {each: used[each] for each in self.listed}
        self._warn_daily(now)

    def _warn_daily(self, now: float) -> None:
        if abs(now - self._logged_since) >= _DAY_SECONDS:
            self._logged.clear()
        for each in self.listed:
            if each.client not in self._logged and len(self._logged) < LISTED_MAX:
                if not self._logged:
                    self._logged_since = now
                self._logged.add(each.client)
                self._log.warn(
                    LogEvent.CLIENT_CERTIFICATE_EXPIRES,
                    name=each.name,
                    address=each.address,
                    not_after=each.date,
                    advice=_ADVICE,
                )

    def _cause(self, certificate: ClientCertificate) -> Cause:
        expires = "expires" if certificate.not_after > self._clock() else "expired"
        text = (
            f'client certificate "{certificate.name}" (connecting to {self._member} from '
            f"{certificate.address or 'a Unix socket'}) {expires} on {certificate.date}"
        )
        return StatusCode.CLIENT_CERTIFICATE.cause(text, _ADVICE, self._member_id)


def _is_open(use: Use) -> bool:
    return use.fileno() >= 0 if isinstance(use, socket.socket) else not use.done()
