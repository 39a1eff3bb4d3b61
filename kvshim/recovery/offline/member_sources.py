"""Lets `kvshim recover` ask the running members for the versions that a damaged store lacks.

Only members are given stored data, so the command calls as the stopped member, whose directory it
has locked. It opens no port, and takes no part in Raft. The calls have a thread of their own.
"""

import asyncio
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path

from kvshim.base.threads import start_thread
from kvshim.cluster.integrity.donations import find_donors
from kvshim.recovery.comparison.data_survey import CLOSE_SECONDS_MAX
from kvshim.recovery.comparison.member_client import MemberClient
from kvshim.recovery.offline.offline_member import OfflineMember
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.salvage.inputs import Donor
from raft.interface import MemberId
from raft.transport import Identity


@contextmanager
def member_sources(data_dir: Path, found: OfflineMember) -> Iterator[Sequence[Donor]]:
    """Yield the other members that may hold a store of this history."""
    if all(member.spare for member in found.others):
        yield ()
        return
    sources: Future[Sequence[Donor]] = Future()
    ended: Future[None] = Future()

    def run() -> None:
        try:
            asyncio.run(_serve(data_dir, found, sources, ended))
        except Exception as error:
            if not sources.done():
                sources.set_exception(error)

    thread = start_thread(run, "survey")
    try:
        yield sources.result()
    finally:
        ended.set_result(None)
        thread.join(CLOSE_SECONDS_MAX)


async def _serve(
    data_dir: Path, found: OfflineMember, sources: Future[Sequence[Donor]], ended: Future[None]
) -> None:
    holders = [member for member in found.others if not member.spare]
    identity = Identity(found.cluster_id, MemberId(found.member.id))
    client = MemberClient.for_stopped_node(data_dir, identity, found.others)
    try:
        client.transport.set_known({MemberId(member.id): member.peer_urls for member in holders})
        names = {member.id: member.name for member in holders}
        committed = max(found.committed_index, found.applied_index)
        sources.set_result(await find_donors(client.calls, names, data_dir / RAFT_NAME, committed))
        await asyncio.wrap_future(ended)
    finally:
        await client.transport.stop()
