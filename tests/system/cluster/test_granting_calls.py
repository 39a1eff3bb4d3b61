"""A removed member gets no secret, certificate or lease, also from a member that still lists it."""

import asyncio
import shutil

import pytest

from kvshim.cluster.joining.joiner import JoinRefused
from kvshim.pb.etcd.rpc_pb2 import LeaseGrantRequest, LeaseGrantResponse
from kvshim.pki.tokens import JoinToken
from raft.transport import CallRefused
from tests.cluster.membership.support import TABLE
from tests.system.cluster.granting_calls import (
    GRANTED_WHILE_LAGGING,
    GRANTS_NOTHING,
    LEASE,
    REFUSED_WHILE_LAGGING,
    Ask,
    calling,
)
from tests.system.cluster.joined_nodes import Node, command, join_all, wait_on_nodes
from tests.system.cluster.roles import NodeMaker, first, node, put  # noqa: F401 - a fixture

pytestmark = pytest.mark.ci

FLAGS = ("--setup-for=k3s", "--replace-after=1h")
GRANTS = REFUSED_WHILE_LAGGING | GRANTED_WHILE_LAGGING


def granted(caller: Node, asked: Node, token: JoinToken) -> set[str]:
    """The names of the calls that give the caller something."""

    async def is_granted(ask: Ask) -> bool:
        async with calling(caller, asked, token) as member:
            try:
                return bool(await ask(member))
            except (CallRefused, JoinRefused) as refusal:
                print(f"{asked.name} refuses {ask.__name__}: {refusal}")
                return False

    async def ask_all() -> list[bool]:
        return await asyncio.gather(*map(is_granted, GRANTS.values()))

    answers = zip(GRANTS, asyncio.run(ask_all()), strict=True)
    return {call.name for call, is_given in answers if is_given}


def test_every_member_call_is_in_one_table_of_grants():
    classified = [*REFUSED_WHILE_LAGGING, *GRANTED_WHILE_LAGGING, *GRANTS_NOTHING]
    assert sorted(call.name for call in classified) == sorted(TABLE)


def test_member_that_missed_a_removal_grants_only_its_old_data(node: NodeMaker, tmp_path):  # noqa: F811
    lagging, other, removed = first(node, "a", *FLAGS), node("b", *FLAGS), node("c", *FLAGS)
    join_all(lagging, [other, removed])
    put(lagging, b"key", b"value")
    lagging.ask("Lease/LeaseGrant", LeaseGrantRequest(ID=LEASE, TTL=3600), LeaseGrantResponse)
    line = command("add-node", "--renew=c", f"--data-dir={lagging.data}")
    token = JoinToken.parse(line.split()[2].partition("#")[2])
    removed.kill()
    withheld = {call.name for call in GRANTS}

    def member_gets_everything() -> bool:
        for asked in (lagging, other):  # some calls need the leader
            if withheld:
                withheld.difference_update(granted(removed, asked, token))
        return not withheld

    wait_on_nodes(member_gets_everything, lambda: f"even a member does not get {withheld}")

    # The removal needs this member's vote, so it lags by returning to its files of before.
    lagging.pause()
    shutil.copytree(lagging.data, tmp_path / "before", ignore=shutil.ignore_patterns("*.sock"))
    lagging.resume()
    command("remove-node", "c", f"--data-dir={lagging.data}")
    assert granted(removed, lagging, token) == set(), "it knows of the removal"

    for each in (lagging, other):
        each.kill()
    shutil.rmtree(lagging.data)
    (tmp_path / "before").rename(lagging.data)
    lagging.start()
    wait_on_nodes(lambda: lagging.voters() == 3, lagging.tail)
    assert granted(removed, lagging, token) == {call.name for call in GRANTED_WHILE_LAGGING}
