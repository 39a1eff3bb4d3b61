"""Gives a member's `kvshim setup` the managed files, and signs its client key.

Event loop.
"""

import asyncio
import os
import time
from dataclasses import replace

from kvshim.base.errors import KvshimError, MemberRefused, os_errors_as
from kvshim.cluster.joining.admission import NO_CA_KEY
from kvshim.cluster.joining.child_queue import ChildQueue
from kvshim.cluster.joining.peer_trust import PeerTrust
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.setup_messages import SetupReply, SetupRequest
from kvshim.config.managed_files import (
    FETCHED_FLAGS,
    MANAGED_FILES,
    credentials_for,
)
from kvshim.config.model import Config, SetupFor
from kvshim.config.service_variables import variables_text
from kvshim.config.settings_version import SettingsVersion
from kvshim.logs import LogEvent
from kvshim.pki import operations
from kvshim.pki.decoding import decode
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from raft.transport.options import CallPeer, Hello, PeerCertificate, Purpose
from raft.types import MemberId


class SetupCalls:
    """Answers the call `setup`."""

    def __init__(self, context: MemberContext, trust: PeerTrust) -> None:
        self._context, self._trust = context, trust
        self._children = ChildQueue()

    async def answer(self, request: SetupRequest, caller: CallPeer) -> SetupReply:
        """Raises `RequestError`."""
        context = self._context
        try:
            member_id = self._calling_member(caller)
            if context.config.setup_for is SetupFor.NONE:
                raise KvshimError("`kvshim setup` has not run on it")
            await context.reader.confirmed()  # a member that lags may list a removed one
            if all(member.id != member_id for member in context.registry.members):
                raise KvshimError("this machine is not a member of its cluster")
            reply = await asyncio.to_thread(_managed_by_setup, context.config)
            if request.csr:
                reply = replace(reply, certificate=await self._sign(request))
        except KvshimError as error:
            raise MemberRefused(str(error)) from None
        context.logger.info(
            LogEvent.SETUP_FETCHED, member_id=f"{member_id:x}", address=caller.address
        )
        return reply

    def _calling_member(self, caller: CallPeer) -> int:
        """A command does not connect as its member, so the handshake has checked only the CA."""
        cluster_id, shown = self._context.cluster_id, caller.certificate or b""
        if reason := authorize(shown, cluster_id, 0):
            raise KvshimError(reason)
        _, member_id = decode(shown).owner()
        hello = Hello(cluster_id, MemberId(member_id), Purpose.CALLS)
        if reason := self._trust.authorize(PeerCertificate(shown), hello):
            raise KvshimError(reason)
        return member_id

    async def _sign(self, request: SetupRequest) -> str:
        if (ca := Pki.of(self._context.data_dir).ca()) is None:
            raise KvshimError(NO_CA_KEY)
        try:
            csr = bytes.fromhex(request.csr)
        except ValueError:
            raise KvshimError("the certificate request cannot be read") from None
        issue, name = operations.issue_client, request.client_name
        return (await self._children.run(issue, ca, csr, name, time.time())).hex()


def _managed_by_setup(config: Config) -> SetupReply:
    """Raises `KvshimError`."""
    settings = {name: config.flag_texts.get(name, "") for name in FETCHED_FLAGS}
    settings["backup-to"] = config.backup.url if config.backup else ""
    files = {}
    for name, path in MANAGED_FILES.items():
        if settings[name] == str(path):
            with os_errors_as(KvshimError, f"it cannot read its {path}"):
                files[name] = variables_text(path)
    credentials = credentials_for(settings["backup-to"], os.environ)
    return SetupReply(settings, files, credentials, changes=SettingsVersion.read().changes)
