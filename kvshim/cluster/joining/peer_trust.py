"""Decides whether a certificate of the cluster's CA speaks for a peer. Event loop.

TLS has verified the chain and the key, and the transport refuses removed members. This module
checks the names and the dates, and remembers the latest certificate of each peer.

docs/design/members.md has the reasons.
"""

import asyncio
import time
from collections.abc import Callable, Container, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

from kvshim.base.errors import KvshimError
from kvshim.base.text import utc
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.certificates import PkiError
from kvshim.pki.decoding import decode
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.store.backend.member_file import MemberNote, change_member, read_member
from raft.transport.failures import TlsReason
from raft.transport.options import Hello, PeerCertificate

RETRY_SECONDS: Final = 10.0


class PeerTrust:
    """One member's judgement of its peers' certificates."""

    def __init__(
        self,
        data_dir: Path,
        cluster_id: int,
        members: Callable[[], Sequence[Member]],
        log: Logger | None,
        *,
        removed: Container[int],
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        """The ranks of `removed` members are dropped. Raises `PkiError`, `StartupError`."""
        self._data_dir = data_dir
        self._cluster_id = cluster_id
        self._members = members
        self._log = log
        self._wall_clock = wall_clock
        self._ca = Pki.of(data_dir).ca_validity()
        self._unsaved = asyncio.Event()
        saved = (read_member(data_dir) or MemberNote()).certificate_ranks
        self.ranks = {member: rank for member, rank in saved.items() if member not in removed}
        """By member, the highest rank that it has shown."""

    def authorize(self, certificate: PeerCertificate | None, hello: Hello) -> str | None:
        """For `TransportOptions.authorize`: why the peer is refused, or None."""
        der, member = certificate.der if certificate else b"", hello.member_id
        if reason := authorize(der, hello.cluster_id, member):
            return TlsReason(reason)
        try:
            shown = decode(der)
            rank = shown.rank()
        except PkiError as error:
            return TlsReason(str(error))
        now, latest = self._wall_clock(), self.ranks.get(member)
        is_ours = shown.owner() == (self._cluster_id, member)
        # Within its dates a peer need not be listed: this member may not have applied its addition.
        if not (shown.validity.holds(now) and self._ca.holds(now)):
            problem = f"the certificate of member {member:x} is not valid at {utc(now)}"
            if not is_ours or all(each.id != member for each in self._members()):
                return TlsReason(f"{problem}, and that member is not listed")
            if latest is not None and rank < latest:
                return TlsReason(
                    f"{problem}, and was replaced by a later one", replaced_member=member
                )
        if is_ours and (latest is None or rank > latest):
            self.ranks[member] = rank
            self._unsaved.set()
        return None

    async def run(self) -> NoReturn:
        """Save each new rank, until cancelled. No handshake waits for the disk."""
        assert self._log is not None  # only a command has none, and it saves nothing
        while True:
            await self._unsaved.wait()
            self._unsaved.clear()
            try:
                await asyncio.to_thread(self._save, dict(self.ranks))
            except KvshimError as error:
                self._log.warn(LogEvent.PEER_CERTIFICATES_NOT_RECORDED, reason=str(error))
                self._unsaved.set()
                await asyncio.sleep(RETRY_SECONDS)

    def _save(self, ranks: dict[int, int]) -> None:
        change_member(self._data_dir, lambda note: replace(note, certificate_ranks=ranks))
