"""Only a member gets the secrets of `kvshim setup`, and only from a node that it has made."""

import asyncio

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cluster.joining.joiner import calls_before_joining
from kvshim.cluster.membership.member_calls import SETUP, ask_address
from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.machine.setup.fetching import fetch
from kvshim.pki import operations
from kvshim.pki.certificates import inspect
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import joining_context
from raft.transport import CallRefused
from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import command, join_all
from tests.system.cluster.roles import NodeMaker, first, node  # noqa: F401 - a fixture

pytestmark = pytest.mark.ci


def test_only_a_listed_member_is_answered(node: NodeMaker, tmp_path):  # noqa: F811
    (own_file := tmp_path / "urls").write_text("json://127.0.0.1:1/not-managed")
    voter = first(node, "a", "--setup-for=k3s", f"--notify-file={own_file}")
    standby, stranger = node("b"), first(node, "c", "--setup-for=k3s")
    join_all(voter, [standby])
    address = f"127.0.0.1:{voter.peer}"

    _, csr = operations.new_request()
    reply = fetch(standby.data, [address], SetupRequest(csr.hex(), "client"))
    assert inspect(bytes.fromhex(reply.certificate)).subject == "client"
    assert not reply.files

    async def ask_without_certificate():
        tls = joining_context(Pki.of(voter.data).ca_certificate())
        calls = calls_before_joining(tmp_path)
        await ask_address(calls, f"https://{address}", SETUP, SetupRequest(), 10, tls=tls)

    with pytest.raises(CallRefused, match="certificate"):
        asyncio.run(ask_without_certificate())
    with pytest.raises(KvshimError):
        fetch(stranger.data, [address], SetupRequest())
    command("remove-node", "b", f"--data-dir={voter.data}")
    with pytest.raises(KvshimError) as refusal:
        fetch(standby.data, [address], SetupRequest())
    assert says(str(refusal.value), wording("setup.not_a_member"))


def test_node_that_was_set_up_otherwise_gives_out_nothing(node: NodeMaker):  # noqa: F811
    voter, standby = first(node, "a"), node("b")
    join_all(voter, [standby])
    with pytest.raises(KvshimError) as refusal:
        fetch(standby.data, [f"127.0.0.1:{voter.peer}"], SetupRequest())
    assert says(str(refusal.value), wording("setup.not_set_up"))
