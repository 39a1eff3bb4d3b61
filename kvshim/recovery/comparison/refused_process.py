"""Keeps a refused process of a member stopped, unless the members prove it right.

It asks them as an outsider, so it neither votes nor serves. Blocks; the data directory is locked.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.member_steps import MemberReplacement
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.duplicate_member import RunRefused
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import (
    OTHER_RUN,
    AddressCalls,
    LogEndRequest,
    OtherRunReply,
    OtherRunRequest,
    ask_address,
)
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.pki.files import Pki
from kvshim.recovery.comparison.data_survey import run_survey
from kvshim.recovery.comparison.member_client import OutsiderClient, recorded_options
from kvshim.recovery.comparison.member_survey import MemberAnswer, ask_members
from kvshim.recovery.comparison.two_processes import ComparedLog, TwoProcesses
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import LocalData, read_local
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import change_member
from raft.interface import LogError
from raft.storage.log_reader import marks_in
from raft.transport import CallRefused

CALL_SECONDS: Final = 2.5

SURVEY_SECONDS_MAX: Final = 60.0
"""This long may be spent on reading the whole store and asking all members."""

LINGER_SECONDS: Final = 20.0
"""The members need up to 13 s to drop their connections to a machine that was switched off."""


def return_on_proof(data_dir: DataDir, config: Config, logger: Logger) -> None:
    """Clear the mark of a refused directory. Raises `RunRefused` with advice, `StorageError`."""
    local, found = _survey(data_dir, config, LINGER_SECONDS)
    if not found.may_return:
        raise _refusal(local, found, config)
    change_member(data_dir.path, lambda old: replace(old, overtaken=False))
    logger.warn(
        LogEvent.REFUSED_RUN_RETURNS,
        witnesses=[f"{member.member_id:x}" for member in found.members if member.confirms],
        advice="keep the other process stopped, keep its data directory, which may have writes "
        "that this one lacks, and restart the API servers that used it",
    )


def explained_refusal(data_dir: DataDir, config: Config) -> RunRefused:
    """Return the error of a process that has just been refused, and has closed its data."""
    return _refusal(*_survey(data_dir, config, 0), config)


def _refusal(local: LocalData, found: TwoProcesses, config: Config) -> RunRefused:
    here, voter = own_machine(local.path, NodeSetup.of(config)), found.working_voter
    rejoin = []
    if voter is not None:
        # A new id ends the other process's vote. The cluster may list that process's address.
        name = next((peer.name for peer in local.members if peer.id == local.member_id), "")
        urls = [str(url) for url in config.initial_advertise_peer_urls]
        replacement = MemberReplacement(local.member_id, name, here, voter)
        rejoin = [here.stop(), *replacement.steps(urls, has_own_ca=Pki.of(local.path).exists())]
    return RunRefused(local.path, found.sentences()).with_advice(found.steps(here, rejoin))


def _survey(data_dir: DataDir, config: Config, seconds: float) -> tuple[LocalData, TwoProcesses]:
    """Wait `seconds` for lingering connections. Unreadable files and a cache prove nothing."""

    async def ask(local: LocalData) -> TwoProcesses:
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        async with aclosing(
            OutsiderClient(recorded_options(local.path, NodeSetup.of(config)))
        ) as client:
            while True:
                found = await _ask_all(client.calls, local)
                only_lingers = found.has_proof and found.other is None and not found.may_return
                if not only_lingers or now() >= deadline:
                    return found
                await asyncio.sleep(1)

    with suppress(KvshimError, LogError, OSError):
        if (facts := gather(data_dir)).log_exists:
            local = read_local(facts)
            return local, run_survey(ask(local))
    return LocalData(data_dir.path), TwoProcesses()


async def _ask_all(calls: AddressCalls, local: LocalData) -> TwoProcesses:
    own_id = local.member_id
    answers = await _reach(calls, local, [url for peer in local.members for url in peer.peer_urls])
    logs = [await _compare(calls, local, url, answer) for url, answer in answers.items()]
    listed = [m for each in answers.values() if each.info for m in each.info.members.members]
    known = [*local.members, *map(Peer.of, listed)]
    further = {url for log in logs for url in log.reply.urls}
    further.update(url for peer in known for url in peer.peer_urls)
    further.difference_update(url for peer in local.members for url in peer.peer_urls)
    for url, answer in (await _reach(calls, local, sorted(further))).items():
        logs.append(await _compare(calls, local, url, answer))
    by_id = {log.member_id: log for log in logs}
    other = by_id.pop(own_id, None)
    voters = frozenset(peer.id for peer in known if not peer.learner)
    return TwoProcesses(
        last_index=local.end.entry if local.end and local.is_recoverable else 0,
        other_voters=voters - {own_id},
        members=list(by_id.values()),
        other=other,
        quorum=1 if local.is_pair else len(voters) // 2 + 1,
    )


async def _reach(
    calls: AddressCalls, local: LocalData, urls: Sequence[str]
) -> dict[str, MemberAnswer]:
    """Find the cluster's processes at these addresses, which may have changed hands."""
    peers = [Peer(0, "", (url,), learner=False) for url in urls]
    answers = await ask_members(calls, peers, LogEndRequest(), CALL_SECONDS)
    return {
        url: answer
        for url, answer in zip(urls, answers, strict=True)
        if answer.info is not None and answer.info.cluster_id == local.history.cluster_id
    }


async def _compare(
    calls: AddressCalls, local: LocalData, url: str, answer: MemberAnswer
) -> ComparedLog:
    """Compare at the entry that a fork waits for, or else at the last that both have committed."""
    assert answer.info is not None
    member_id, log, path = answer.info.member_id, answer.log, local.history.log_path
    is_other = member_id == local.member_id
    title = f"the other process (at {url})" if is_other else f"member {answer.name}"
    index, reply = 0, OtherRunReply()
    with suppress(OSError, CallRefused, LogError):
        request = OtherRunRequest(local.member_id)
        reply = await ask_address(calls, url, OTHER_RUN, request, CALL_SECONDS)
        if log is not None and path is not None and local.end is not None:
            index = min(local.history.committed, log.committed)
            if 0 < reply.fork_index <= local.end.entry:
                index = reply.fork_index
            marks = [(mark.index, mark.term, mark.crc) for mark in marks_in(path, index)]
            request = replace(request, marks=marks)
            reply = await ask_address(calls, url, OTHER_RUN, request, CALL_SECONDS)
    if log is None:
        return ComparedLog(member_id, title, 0, reply=reply)
    machine = None if log.has_fork or log.awaits_refill else log.machine(answer.name)
    return ComparedLog(member_id, title, log.index, index, reply, machine)
