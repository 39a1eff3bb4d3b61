"""Refuses to make a new cluster in a member's directory while its old cluster shows a sign of life.

Silence proves nothing, so members and backups that cannot be reached are only named. Blocks. The
caller has the directory locked.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.destinations import redacted_url
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.histories import History, read_histories
from kvshim.backup.layout.markers import Mark
from kvshim.backup.restore.candidates import OwnHistory, related_to
from kvshim.backup.restore.restore_selection import named
from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import LogEndRequest
from kvshim.cluster.operator.newest_data import DataComparison, Origin, RecoveryProcedure
from kvshim.recovery.comparison.data_survey import SECONDS_MAX, compare_now, run_survey
from kvshim.recovery.comparison.member_client import OutsiderClient, recorded_options
from kvshim.recovery.comparison.member_survey import MemberAnswer, ask_members
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import LocalData, read_local
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import read_member

ALLOW_RUNNING: Final = "--allow-running"
WATCH_SECONDS: Final = 7.0
"""This exceeds the default of --backup-send-interval, at which even an idle cluster sends."""

STOPPED_SECONDS: Final = 600.0
"""Older backups are not worth that wait: clocks seldom differ by more."""


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """Holds the --from and --cluster of a restore from backups."""

    url: str
    cluster: str = ""


def refuse_beside_writer(
    directory: DataDir, on_step: Callable[[str], None], source: RestoreSource | None = None
) -> None:
    """Raise `RecoverError` on a sign of life, for a restore."""
    local, setup = LocalData(directory.path), NodeSetup.recorded(directory.path)
    with suppress(KvshimError, OSError):  # a restore is the remedy for an unreadable directory
        local = read_local(gather(directory))
    compared = compare_now(local, setup)
    if signs := signs_of_life(local, compared, on_step, source):
        raise _refusal_of_restore(signs, compared, own_machine(local.path, setup))
    for clause in compared.unchecked:
        on_step(f"Warning: {clause}.")
    if names := ", ".join(compared.unreachable):
        on_step(
            f"Warning: no answer from {names}. Make sure that all old members"
            " are stopped, and never start them with their old data."
        )


def _refusal_of_restore(
    signs: Sequence[str], compared: DataComparison, here: Machine
) -> KvshimError:
    """The operator may want older data, so the way to the newest data is only one choice."""
    keep = find_newest_data(here)  # only `recover` checks whether the node can start
    if compared.rejoin:
        after_start = RecoveryProcedure(compared).advice_after_failed_start()
        keep = [here.start(), *under("if the start fails", after_start)]
    error = still_running(signs, compared, under("if you want to keep that cluster's data", keep))
    drill = Step(
        "restore into a new directory, with --rehearse instead of --replace",
        condition="if this is a restore drill",
    )
    repeat = Step(
        "stop all its members, and repeat this command",
        condition="if you want to replace that cluster",
        loses="its writes that the restored data lacks",
    )
    return error.with_advice([drill, *error.steps, repeat])


def signs_of_life(
    local: LocalData,
    compared: DataComparison,
    on_step: Callable[[str], None],
    source: RestoreSource | None = None,
) -> list[str]:
    """Return a clause for each sign. Watching the backups takes time, so that comes last."""
    if signs := list(signs_of_members(local, compared)):
        return signs
    # An old copy of a directory may know neither the present members nor the destination.
    urls = {NodeSetup.recorded(local.path).backup_to, source.url if source else ""} - {""}
    senders = run_survey(_senders(sorted(urls), local.history, source, on_step))
    return [f"cluster {cluster:x} is sending backups" for cluster in senders]


def is_sent_to(url: str, history: History, on_step: Callable[[str], None]) -> bool:
    """Does that history's cluster, or one that is related to it, still send backups there?"""
    own = OwnHistory(history.cluster_id, history.id.founding if history.id else 0)
    return bool(run_survey(_senders([url], own, None, on_step)))


def refuse_beside_sender(
    url: str, family: Sequence[History], on_step: Callable[[str], None]
) -> None:
    """Raise `RecoverError` for a restore into an empty directory, which knows no members to ask.

    `family` is the history to restore, and then its relatives.
    """
    silent_seconds = time.time() - max(each.newest.time_ms for each in family) / 1000
    if silent_seconds < STOPPED_SECONDS and is_sent_to(url, family[0], on_step):
        finding = (
            f"this cluster still sends backups to {redacted_url(url)}, so nothing was restored"
        )
        raise RecoverError(finding).with_advice(
            [
                Step("repeat this command with --rehearse", condition="if this is a restore drill"),
                Step(
                    "add this machine to that cluster instead, since each restore makes a new one",
                    condition="if you have already restored on another machine",
                ),
                Step(
                    "stop all its members, and repeat this command",
                    condition="if you want to replace that cluster",
                ),
                Step(
                    f"repeat this command with {ALLOW_RUNNING}",
                    condition="if you want a second cluster",
                ),
            ]
        )


def running_members(data_dir: Path, peers: Sequence[Peer]) -> list[MemberAnswer]:
    """Those of `peers` that show a sign of life. This needs no lock, so the node may be running."""

    async def ask() -> list[MemberAnswer]:
        options = recorded_options(data_dir, NodeSetup.recorded(data_dir))
        async with aclosing(OutsiderClient(options)) as client:
            return await ask_members(client.calls, peers, LogEndRequest(), SECONDS_MAX)

    return [answer for answer in run_survey(ask()) if answer.sign]


def still_running(
    signs: Sequence[str], compared: DataComparison, advice: Sequence[Step]
) -> KvshimError:
    """Build the refusal. It names members with newer data, which cannot be asked once stopped."""
    ahead = [
        f"{other.title} has data that this node lacks"
        for other in compared.ahead_of_this_node
        if other.origin is Origin.MEMBER
    ]
    error = RecoverError(
        f"this node's cluster may still be running, so nothing was changed: "
        f"{'; '.join([*signs, *ahead])}. To replace that cluster, stop all its members first. If "
        f"you know that they are stopped, or you want two clusters, pass {ALLOW_RUNNING}"
    )
    if compared.running or compared.unverified or compared.has_fork:
        return error.with_advice(advice)
    return error.with_advice(
        [
            Step("check the network, name resolution, clocks and certificates of this machine"),
            Step(
                "keep it, and follow the advice of `kvshim status` on one of its members",
                condition="if the cluster is running, and has the data that you want",
            ),
        ]
    )


def signs_of_members(local: LocalData, compared: DataComparison) -> Iterator[str]:
    """Yield the signs that are known without waiting."""
    yield from compared.signs_of_life.values()
    # A node that was started on an empty disk knows no members to ask, but they have asked it.
    with suppress(KvshimError):
        if (recorded := read_member(local.path)) is not None and recorded.other_cluster_writes:
            yield "another cluster lists this node, and was running when this node stopped"


async def _senders(
    urls: Sequence[str],
    own: OwnHistory,
    source: RestoreSource | None,
    on_step: Callable[[str], None],
) -> list[int]:
    """Return the ids of related clusters that send anything meanwhile. No clock is trusted."""

    async def look(urls: Sequence[str]) -> dict[str, dict[tuple[int, str], Mark]]:
        seen = {}
        for url in urls:
            try:
                async with asyncio.timeout(SECONDS_MAX):
                    seen[url] = await _newest_marks(url, own, source)
            except (KvshimError, OSError) as error:
                on_step(
                    f"Warning: cannot tell whether a cluster still sends to {redacted_url(url)}"
                    f" ({str(error) or 'no answer in time'})."
                )
        return seen

    before = await look(urls)
    if not any(before.values()):
        return []
    on_step(f"Watching the backups for {WATCH_SECONDS:g} seconds, in case the old cluster runs.")
    await asyncio.sleep(WATCH_SECONDS)
    return sorted(
        {
            cluster
            for url, marks in (await look(list(before))).items()
            for (cluster, timeline), mark in marks.items()
            if mark > before[url].get((cluster, timeline), Mark(0, 0))
        }
    )


async def _newest_marks(
    url: str, own: OwnHistory, source: RestoreSource | None
) -> dict[tuple[int, str], Mark]:
    """Return each timeline's newest mark. A directory without an id counts as the source's."""
    histories = await read_histories(await open_to_read(url))
    if own.cluster_id or source is None:
        histories = related_to(own, histories)
    elif source.cluster:
        histories = named(histories, source.cluster)
    return {
        (history.cluster_id, timeline.folder): timeline.newest
        for history in histories
        for timeline in history.timelines
    }
