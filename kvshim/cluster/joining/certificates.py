"""Renews this member's certificate, and fetches what it needs from the CAs. Event loop.

A certificate is renewed in the last third of its lifetime. A member that holds the CA's key signs
it itself; any other asks a voter, over mutual TLS. A new voter fetches the CA's key, so that any
voter can admit nodes and renew certificates once the first one is gone. A member that serves
clients with its certificate (`--client-tls`) also renews it when clients reach the member by a host
that the certificate does not name, and fetches the certificate of the CA for clients.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, Protocol

from kvshim.base.periodic import next_tick, run_periodically
from kvshim.cluster.joining.admission import hosts_of
from kvshim.cluster.membership.member_calls import (
    CA_KEY,
    CLIENT_CA,
    CLUSTER_INFO,
    RENEW,
    AddressCalls,
    MemberCall,
    ask_address,
)
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.join_pb2 import CaKeyRequest, ClientCaRequest, RenewAnswer, RenewRequest
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest, Member
from kvshim.pki import operations
from kvshim.pki.certificates import PkiError, Validity
from kvshim.pki.child import in_child
from kvshim.pki.decoding import canonical, decode
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from raft.paths import exists
from raft.transport.options import CallRefused
from raft.types import LogError

STEP_SECONDS: Final = 60.0
"""The time between two checks, and so the time until a failure is retried."""
CLOCK_CHECK_SECONDS: Final = 5.0
CALL_TIMEOUT_SECONDS: Final = 10.0

KEY_ATTEMPTS: Final = 4
"""Early attempts to fetch the CA's key: the voter that is asked may not know of a promotion yet."""


class Members(Protocol):
    """The part of the cluster that the renewer reads."""

    @property
    def cluster_id(self) -> int: ...

    @property
    def member_id(self) -> int: ...

    def members(self) -> Sequence[Member]: ...


class CertificateRenewer:
    """Calls `step` every minute, when the members change, and when the clock jumps."""

    def __init__(
        self,
        pki: Pki,
        tls: PeerContexts,
        members: Members,
        calls: AddressCalls,
        *,
        log: Logger,
        changed: Callable[[], Awaitable[None]],
        serves_clients: bool = False,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        """`changed` returns when the list of members changes, because this one may then be a voter.
        `serves_clients` is True if this member presents its certificate to clients.
        """
        self._pki = pki
        self._tls = tls
        self._members = members
        self._calls = calls
        self._log = log
        self._changed = changed
        self._serves_clients = serves_clients
        self._wall_clock = wall_clock
        self._stepped_at = 0.0
        self._key_attempts_left = KEY_ATTEMPTS
        self._stepped_with: tuple[Member, ...] = ()

    async def run(self) -> None:
        """Run until cancelled."""
        await run_periodically(self.step, STEP_SECONDS, wake=self._woken)

    async def _woken(self) -> None:
        """Return once the members have changed or the clock has jumped, also during a step."""
        while (
            tuple(self._members.members()) == self._stepped_with
            and abs(self._wall_clock() - self._stepped_at) < 2 * STEP_SECONDS
        ):
            await next_tick(CLOCK_CHECK_SECONDS, self._changed)
            if self._lacks_client_ca():  # all clients are refused until a retry succeeds
                return
            if self._key_attempts_left and self._lacks_ca_key():
                self._key_attempts_left -= 1
                return

    def _lacks_ca_key(self) -> bool:
        own = self._own()
        return own is not None and not own.learner and not os.path.exists(self._pki.ca_key_file)

    def _lacks_client_ca(self) -> bool:
        return self._serves_clients and not exists(self._pki.client_ca_file)

    async def step(self) -> None:
        """Renew and fetch what is due. Failures are logged, and a later step retries them."""
        self._stepped_at, self._stepped_with = self._wall_clock(), tuple(self._members.members())
        try:
            if self._lacks_client_ca():
                await self._fetch_client_ca()
        except (PkiError, OSError) as error:
            self._log.warn(LogEvent.CLIENT_CA_UNKNOWN, reason=str(error))
        not_after = ""
        try:
            validity = self._pki.validity()
            not_after = _date(validity.not_after)
            if self._is_due(validity):
                await self._renew()
            if self._pki.certificate() != self._tls.certificate:
                await self._use_renewed()
            await self._fetch_ca_key()
        except (PkiError, OSError) as error:
            self._log.warn(LogEvent.CERTIFICATE_NOT_RENEWED, reason=str(error), not_after=not_after)

    def _is_due(self, validity: Validity) -> bool:
        now = self._wall_clock()
        return (validity.renewal_due(now) or self._lacks_a_host()) and not self._pki.disproves(now)

    async def _renew(self) -> None:
        key, csr = await asyncio.to_thread(lambda: in_child(operations.new_request))
        ca, own = self._pki.ca(), self._own()
        if ca is not None and own is not None:
            owner, hosts = (self._members.cluster_id, own.id), hosts_of(own)
            now, rank = self._wall_clock(), decode(self._pki.certificate()).rank()
            certificate = await asyncio.to_thread(
                lambda: in_child(operations.issue_above, ca, csr, owner, hosts, now, rank)
            )
        else:
            answer = await self._ask_voters(RENEW, RenewRequest(csr=csr), self._wrong_dates)
            certificate = answer.certificate
        ca_certificate = self._pki.ca_certificate()
        await asyncio.to_thread(self._pki.keep_certificate, key, certificate, ca_certificate)

    def _wrong_dates(self, answer: RenewAnswer) -> str:
        if decode(answer.certificate).validity.holds(self._wall_clock()):
            return ""
        return (
            "this member's clock differs from that of the voter that signed the certificate: "
            "synchronize the clocks"
        )

    async def _use_renewed(self) -> None:
        self._tls.reload()
        self._log.info(
            LogEvent.CERTIFICATE_RENEWED, not_after=_date(self._pki.validity().not_after)
        )
        others = [m for m in self._members.members() if m.id != self._members.member_id]
        await asyncio.gather(*(self._show_to(url) for m in others for url in m.peer_urls))

    async def _show_to(self, url: str) -> None:
        """Retire the old key at a member. Only a new connection shows the new certificate."""
        with suppress(OSError, CallRefused, LogError):  # it sees it when it connects again
            await self._ask(url, CLUSTER_INFO, ClusterInfoRequest())

    def _lacks_a_host(self) -> bool:
        """True if clients reach this member by a host that its certificate does not name."""
        own = self._own() if self._serves_clients else None
        return own is not None and not self._pki.hosts().issuperset(map(canonical, hosts_of(own)))

    async def _fetch_client_ca(self) -> None:
        await asyncio.to_thread(self._pki.derive_client_ca)
        if not exists(self._pki.client_ca_file):
            answer = await self._ask_voters(CLIENT_CA, ClientCaRequest())
            await asyncio.to_thread(self._pki.keep_client_ca, answer.certificate)
        self._log.info(LogEvent.CLIENT_CA_KNOWN)

    async def _fetch_ca_key(self) -> None:
        if not self._lacks_ca_key():
            return
        answer = await self._ask_voters(CA_KEY, CaKeyRequest())
        await asyncio.to_thread(self._pki.keep_ca_key, answer.key)

    async def _ask_voters[Request, Reply](
        self,
        call: MemberCall[Request, Reply],
        request: Request,
        objection: Callable[[Reply], str] = lambda _: "",
    ) -> Reply:
        """The first answer without refusal or objection. Raises `PkiError` with the last reason."""
        reason = "no other voter is available"
        for member in self._members.members():
            if member.learner or member.id == self._members.member_id:
                continue
            for url in member.peer_urls:
                try:
                    answer = await self._ask(url, call, request)
                except (OSError, TimeoutError, CallRefused, LogError) as error:
                    reason = f"{url}: {str(error) or 'no answer in time'}"
                    continue
                refusal = getattr(answer, "refusal", "") or objection(answer)
                if not refusal:
                    return answer
                reason = f"{url}: {refusal}"
        raise PkiError(reason)

    async def _ask[Request, Reply](
        self, url: str, call: MemberCall[Request, Reply], request: Request
    ) -> Reply:
        return await ask_address(
            self._calls, url, call, request, CALL_TIMEOUT_SECONDS, tls=self._tls.client
        )

    def _own(self) -> Member | None:
        own = self._members.member_id
        return next((m for m in self._members.members() if m.id == own), None)


def _date(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="seconds")
