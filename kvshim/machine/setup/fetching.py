"""Fetches from other members what `kvshim setup` manages, with this member's certificate."""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.advice import Step
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.cluster.joining.joiner import calls_before_joining, url_of
from kvshim.cluster.membership.joined import Joined
from kvshim.cluster.membership.member_calls import SETUP, ask_address
from kvshim.cluster.membership.setup_messages import SetupReply, SetupRequest
from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.config.managed_files import KEY_FLAG, MANAGED_FILES, RETENTION_FLAGS, credentials_for
from kvshim.config.settings_version import SettingsVersion
from kvshim.config.url import Url, parse_url
from kvshim.machine.facts.local_node import ask_node
from kvshim.machine.setup.plan import SetupPlan
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from raft.transport.options import CallRefused
from raft.types import LogError

CALL_SECONDS: Final = 20.0
SURVEY_SECONDS: Final = 10.0
"""A member that is switched off delays each `kvshim setup` by this long, at most."""

_FAILURES: Final = (OSError, CallRefused, LogError)


def fetch(data_dir: Path, addresses: Sequence[str], request: SetupRequest) -> SetupReply:
    """The reply of the first member that gives one. Raises `KvshimError`."""

    async def ask() -> SetupReply:
        failures = []
        for url in dict.fromkeys(map(url_of, addresses)):
            try:
                return await _ask(data_dir, url, request, CALL_SECONDS)
            except _FAILURES as error:
                failures.append(f"{url.address}: {str(error) or 'timed out'}")
        raise KvshimError(
            f"cannot fetch from another member ({'; '.join(failures) or 'none is known'})"
        ).with_advice([Step("check `kvshim status` there, and repeat this command")])

    return run_cancellable(ask())


def fetch_from_all(data_dir: Path, addresses: Sequence[str]) -> dict[str, SetupReply]:
    """By address, the replies of the members that give one."""
    replies: dict[str, SetupReply] = {}

    async def ask(address: str) -> None:
        with suppress(*_FAILURES):
            replies[address] = await _ask(data_dir, url_of(address), SetupRequest(), SURVEY_SECONDS)

    async def ask_all() -> None:
        await asyncio.gather(*map(ask, addresses))

    run_cancellable(ask_all())
    return replies


async def _ask(data_dir: Path, url: Url, request: SetupRequest, seconds: float) -> SetupReply:
    tls, calls = PeerContexts(Pki.of(data_dir)).client, calls_before_joining(data_dir)
    return await ask_address(calls, str(url), SETUP, request, seconds, tls=tls)


def adopt(plan: SetupPlan, reply: SetupReply, exact: Collection[str] = ()) -> None:
    """Take over another member's settings. It chooses no path that root writes to.

    Only the retention flags in `exact` can get a shorter value than this member has.
    """
    plan.fetched_version = SettingsVersion.of(reply.changes)
    plan.settings["backup-to"] = reply.settings.get("backup-to", "")
    for flag in RETENTION_FLAGS:
        if flag in exact:
            plan.settings[flag] = reply.settings.get(flag, "")
        else:
            plan.keep_at_least(flag, reply.settings.get(flag, ""))
    for flag in MANAGED_FILES:
        if flag not in reply.files:
            if not reply.settings.get(flag):
                plan.settings[flag] = ""
        elif flag == KEY_FLAG:
            plan.add_keys(reply.files[flag])
        else:
            plan.put_file(flag, reply.files[flag])
    if credentials := credentials_for(plan.settings["backup-to"], reply.credentials):
        plan.put_credentials(credentials)


def peer_addresses(data_dir: Path) -> tuple[str, list[str]]:
    """This member's peer address, and those of the others; none that is not known."""
    if not Pki.of(data_dir).exists():
        return "", []
    own_id, urls = Pki.of(data_dir).owner()[1], {}
    if joined := Joined.load(data_dir):
        urls = {member.id: list(member.peer_urls) for member in joined.members}
    with suppress(AdminError):
        members = ask_node(data_dir, reuses_check=True).view.members
        urls = {member.id: list(member.peer_urls) for member in members}
    addresses = {
        member: url.address
        for member, texts in urls.items()
        for url in map(parse_url, reversed(texts))
        if url.tls
    }
    return addresses.pop(own_id, ""), list(addresses.values())
