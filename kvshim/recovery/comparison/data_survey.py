"""Collects the candidates of `cluster.operator.newest_data`: this directory, members and backups.

All sources are asked at once. One that fails or hangs costs `SECONDS_MAX`, and is named. Nothing
is changed. A node imports this module only when it needs advice.
"""

import asyncio
from collections.abc import Coroutine, Iterator, Sequence
from concurrent.futures import Future, wait
from contextlib import aclosing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    MemberReplacement,
    only_on,
)
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.destinations import redacted_url
from kvshim.backup.restore.candidates import find_backups
from kvshim.base.advice import Step
from kvshim.base.errors import DataLost, KvshimError
from kvshim.base.threads import start_thread
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import AddressCalls, LogEndReply, LogEndRequest
from kvshim.cluster.operator.newest_data import (
    Candidate,
    DataComparison,
    End,
    Origin,
    RecoveryProcedure,
    have_forked,
)
from kvshim.config.model import Config
from kvshim.pki.files import Pki
from kvshim.recovery.comparison.member_client import OutsiderClient, recorded_options
from kvshim.recovery.comparison.member_survey import MemberAnswer, ask_members
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import LocalData, read_local
from kvshim.store.backend.datadir import DataDir
from raft.interface import LogError
from raft.storage.log_reader import marks_in

SECONDS_MAX: Final = 5.0
CLOSE_SECONDS_MAX: Final = 1.0


def advised(finding: DataLost, data_dir: DataDir, config: Config) -> DataLost:
    """Add advice to a node's refusal. Blocks; the data directory is locked."""
    try:
        compared = compare_now(read_local(gather(data_dir)), NodeSetup.of(config))
    except KvshimError, OSError:  # the finding matters more
        return finding
    return DataLost(finding.finding).with_advice(
        RecoveryProcedure(compared).refusal_advice(finding)
    )


def compare_now(local: LocalData, setup: NodeSetup) -> DataComparison:
    """Run `compare` as an outsider, and block until it ends."""

    async def from_outside() -> DataComparison:
        async with aclosing(OutsiderClient(recorded_options(local.path, setup))) as client:
            return await compare(local, setup, client.calls)

    return run_survey(from_outside())


def run_survey[T](work: Coroutine[Any, Any, T]) -> T:
    """Run `work` on a thread of its own, since closing a loop waits for name lookups."""
    result: Future[T] = Future()

    def run() -> None:
        with asyncio.Runner() as runner:
            try:
                result.set_result(runner.run(work))
            except Exception as error:
                result.set_exception(error)

    thread = start_thread(run, "survey")
    wait([result])
    # Closing the loop starts a thread, which fails once the interpreter is exiting.
    thread.join(CLOSE_SECONDS_MAX)
    return result.result()


async def compare(
    local: LocalData, setup: NodeSetup, calls: AddressCalls, name: str = ""
) -> DataComparison:
    """Compare a node's data with that of the members that answer, and with the backups.

    A running node gives its `name`, since its advice may be read on another machine.
    """
    if name in _shared_names(local):
        name = f"{local.member_id:x}"
    # The voter of a pair is first told to start.
    here = replace(
        own_machine(local.path, setup), name=name, is_stopped=not (name or local.is_pair)
    )
    spares = [member for member in local.members if member.spare and member.id != local.member_id]
    answers, of_spares, backups = await asyncio.gather(
        _members(local, calls),
        ask_members(calls, spares, LogEndRequest(), SECONDS_MAX / 2),
        _backups(local, setup, here),
    )
    alive = {answer.peer.id: answer for answer in (*answers, *of_spares) if answer.sign}
    answered = [answer for answer in answers if answer.info is not None]
    ours = [answer for answer in answered if _is_ours(answer, local)]
    members = _listed(ours) or local.members
    voters = {member.id for member in members if not member.learner}
    voting = voters & {answer.peer.id for answer in ours if _may_vote(answer)}
    of_voting = [answer for answer in ours if answer.peer.id in voting]
    has_winner = any(answer.log and answer.log.leads_pair for answer in of_voting)
    has_quorum = has_winner or _is_majority(voting, voters)
    may_lack_more = local.is_pair or not local.knows_end
    usable_here = [
        replace(candidate, may_lack_more=may_lack_more)
        for candidate in (*_own(local, here), *backups.candidates)
    ]
    others = list(_others(local, ours))
    if has_quorum and _predate_this_member(local, members, ours):
        others = [replace(each, is_fork=True) for each in others]
    return DataComparison(
        [*usable_here, *others],
        local.reached,
        silent=[answer.name for answer in answers if answer.is_silent],
        empty=[answer.name for answer in answers if answer.is_empty],
        unverified=[answer.name for answer in answers if answer.is_unverified],
        running=[answer.name for answer in alive.values() if _is_ours(answer, local)],
        unchecked=[*_not_compared(local, answered), *backups.unchecked],
        rejoin=_rejoin(local, members, _machine(of_voting[0]), here) if has_quorum else (),
        can_start=local.can_start and _is_majority({*voting, local.member_id}, voters),
        is_sole_voter=voters == {local.member_id},
        is_pair=local.is_pair or has_winner,
        may_win=local.is_pair and (local.can_start or bool(voting)),
        has_fork=local.history.has_fork,
        here=here,
        signs_of_life={member: f"{each.name} {each.sign}" for member, each in alive.items()},
    )


def _is_majority(members: set[int], voters: set[int]) -> bool:
    return 2 * len(members & voters) > len(voters)


def _own(local: LocalData, here: Machine) -> Iterator[Candidate]:
    damage = local.damaged.loses if local.damaged else ""
    rows = "the readable rows of " if damage else ""
    if local.is_recoverable:
        title = rows + (f"member {here.name}" if here.name else "this node")
        yield Candidate(Origin.THIS_NODE, title, local.end, here, damage=damage)
    elif local.store is not None:
        yield Candidate(
            origin=Origin.STORE,
            title=f"{rows}this node's store without its log",
            end=local.end,
            machine=here,
            source=_restore_options(local.store),
            damage=damage,
        )
    if local.unmatched_store is not None:
        yield Candidate(
            origin=Origin.STORE,
            title="this node's store, whose IDs are damaged or from another cluster",
            end=None,
            machine=here,
            source=_restore_options(local.unmatched_store),
            is_fork=True,
        )


def _restore_options(store: Path) -> Sequence[str]:
    return ("--from", str(store.absolute()), "--allow-missing")


# -- members


async def _members(local: LocalData, calls: AddressCalls) -> list[MemberAnswer]:
    """Ask the known members that hold data, and then those that only they know."""
    answers: list[MemberAnswer] = []
    members, entry = local.members, await _last_committed(local)
    for _ in range(2):
        asked = {local.member_id, *(answer.peer.id for answer in answers)}
        new = [member for member in members if member.id not in asked and not member.spare]
        answers += await ask_members(calls, new, entry, SECONDS_MAX / 2)
        members = _listed([answer for answer in answers if _is_ours(answer, local)])
    shared = _shared_names(local)
    return [
        replace(each, peer=replace(each.peer, name="")) if each.peer.name in shared else each
        for each in answers
    ]


def _shared_names(local: LocalData) -> set[str]:
    """Machines from one image may share a host name. Advice then uses their ids."""
    names = [member.name for member in local.members if member.name]
    return {name for name in names if names.count(name) > 1}


def _may_vote(answer: MemberAnswer) -> bool:
    if answer.log is None:
        return True
    return not answer.log.awaits_refill and not answer.log.has_fork


def _is_ours(answer: MemberAnswer, local: LocalData) -> bool:
    return answer.info is not None and answer.info.cluster_id == local.history.cluster_id


def _listed(answers: Sequence[MemberAnswer]) -> list[Peer]:
    """Return the member list of the member that has committed most."""
    best = max(answers, key=lambda answer: answer.log.committed if answer.log else 0, default=None)
    return [Peer.of(member) for member in best.info.members.members] if best and best.info else []


async def _last_committed(local: LocalData) -> LogEndRequest:
    if (path := local.history.log_path) is not None:
        with suppress(LogError):
            if marks := await asyncio.to_thread(marks_in, path, local.history.committed):
                last, *earlier = [(mark.index, mark.term, mark.crc) for mark in marks]
                return LogEndRequest(*last, earlier)
    return LogEndRequest()


def _others(local: LocalData, answers: Sequence[MemberAnswer]) -> Iterator[Candidate]:
    for answer in answers:
        if answer.log is not None and answer.log.index:
            yield Candidate(
                origin=Origin.MEMBER,
                title=f"member {answer.name}",
                end=End(answer.log.term, answer.log.index),
                machine=_machine(answer),
                is_fork=_is_other_history(answer.log, local),
                may_lack_more=local.is_pair,
            )


def _is_other_history(log: LogEndReply, local: LocalData) -> bool:
    """Return whether another member's log has forked from this node's data."""
    only_one_recorded_fork = log.has_fork != local.history.has_fork
    if log.contradicts or only_one_recorded_fork:
        return True
    if local.end is None:
        return False
    own_committed = min(local.history.committed, local.end.entry)
    return have_forked(local.end, own_committed, End(log.term, log.index), log.committed)


def _predate_this_member(
    local: LocalData, members: Sequence[Peer], answers: Sequence[MemberAnswer]
) -> bool:
    """Return whether these logs predate this member. A quorum of such logs never catches up.

    A quorum that has removed this member has every entry that it has committed.
    """
    is_listed = any(member.id == local.member_id for member in members)
    committed = local.history.committed
    return not is_listed and all(each.log and each.log.index < committed for each in answers)


def _machine(answer: MemberAnswer) -> Machine:
    if answer.log is None:
        return Machine("", name=answer.name)
    return answer.log.machine(answer.name)


def _not_compared(local: LocalData, answers: Sequence[MemberAnswer]) -> Iterator[str]:
    for answer in answers:
        if not _is_ours(answer, local):
            yield f"{answer.name} is now in another cluster: if that replaced this one, join it"
        elif answer.log is None:
            yield (
                f"{answer.name} does not say where its log ends: first stop it, and compare what "
                "kvshim recover shows there"
            )


def _rejoin(local: LocalData, members: Sequence[Peer], voter: Machine, here: Machine) -> list[Step]:
    stop = here.stop()
    stop = replace(stop, text=f"{stop.text}, since the others have a quorum without this member")
    own = next((member for member in members if member.id == local.member_id), None)
    if own is None:
        text = "move the data directory aside, and add the machine as a new node"
        return [stop, Step(text, machine=here, loses=only_on("that directory"))]
    replacement = MemberReplacement(own.id, own.name, here, voter)
    return [stop, *replacement.steps(own.peer_urls, has_own_ca=Pki.of(local.path).exists())]


# -- backups


async def _backups(local: LocalData, setup: NodeSetup, here: Machine) -> DataComparison:
    if not setup.backup_to:
        return DataComparison()
    has_data = local.is_recoverable or local.store is not None
    try:
        async with asyncio.timeout(SECONDS_MAX):
            backups = await find_backups(
                setup.backup_to,
                setup.backup_key_file,
                local.history,
                has_data=has_data,
                after=local.end.entry if local.is_pair and local.end else 0,
            )
    except (KvshimError, OSError) as error:
        reason = str(error) or f"no answer within {SECONDS_MAX:g} seconds"
        url = redacted_url(setup.backup_to)
        return DataComparison(
            unchecked=[f"the backups in {url} may be newer, and could not be checked ({reason})"]
        )
    urls = [
        url for member in local.members if member.id == local.member_id for url in member.peer_urls
    ]
    options = setup.restore_options(local.path, urls)
    return DataComparison(
        [backup.candidate(here, options, is_fork=is_fork) for backup, is_fork in backups]
    )
