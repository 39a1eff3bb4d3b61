"""Real members with wrong clocks."""

import re
import shutil
import time

import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2
from kvshim.pki.files import Pki
from kvshim.store.backend.member_file import read_member
from tests.support.authority import Authority
from tests.support.clocks import HOUR, TO_1970, YEAR, ClockedNode, needs_gcc
from tests.support.messages import says, wording
from tests.support.previous_versions import RELEASES, NoHistory, previous_version
from tests.support.terminal import command_in, paste
from tests.system.cluster.joined_nodes import command, join_all, wait_on_nodes

pytestmark = [pytest.mark.long, needs_gcc]

VERSION_0_3_0 = RELEASES["0.3.0"]
SECONDS_MAX = 90
"""A renewal that fails is repeated after a minute."""


@pytest.fixture
def nodes(tmp_path):
    made = [ClockedNode(tmp_path, name) for name in ("one", "two", "three")]
    yield made
    for node in made:
        node.kill()


@pytest.fixture
def old_version(tmp_path):
    try:
        return previous_version(tmp_path, VERSION_0_3_0)
    except NoHistory as error:
        pytest.skip(str(error))


def wait_for(look, *nodes):
    for node in nodes:
        wait_on_nodes(lambda node=node: look(node), node.tail, SECONDS_MAX)


def writes(node):
    return node.ask("KV/Put", rpc_pb2.PutRequest(key=node.name.encode()), rpc_pb2.PutResponse)


def form(first, *others):
    first.start()
    wait_for(lambda node: writes(node) and node.status(), first)
    join_all(first, others)
    wait_for(writes, *others)


def stop(*nodes):
    for node in nodes:
        node.stop_cleanly(SECONDS_MAX)


def reboot(nodes, *shifts):
    stop(*nodes)
    for node, shift in zip(nodes, shifts, strict=True):
        node.shift_clock(shift)
        node.start()
    wait_for(writes, *nodes)


def is_valid(node, shift=0):
    return Pki.of(node.data).validity().holds(time.time() + shift)


def run_advice(cause, node):
    (advised,) = re.findall(r"`kvshim (.*?)`", cause["advice"])
    return command(*advised.split(), "--data-dir", str(node.data))


def test_three_members_of_0_3_0_form_a_quorum_under_wrong_clocks_once_upgraded(nodes, old_version):
    for node in nodes:
        node.version = old_version
    form(*nodes)
    wait_for(lambda node: Pki.of(node.data).ca(), *nodes)
    for node in nodes:
        node.version = None

    reboot(nodes, TO_1970, TO_1970, TO_1970)
    wait_for(lambda node: node.codes() == ["clock-wrong"] * 3, nodes[0])
    assert all(map(is_valid, nodes))

    reboot(nodes, 0, -20 * HOUR, 9 * HOUR)
    wait_for(lambda node: node.codes() == ["clock-skew"] * 2, nodes[0])

    reboot(nodes, 3 * YEAR, 3 * YEAR, 3 * YEAR)
    wait_for(lambda node: is_valid(node, 3 * YEAR), *nodes)

    for node in nodes:
        node.shift_clock(0)
    wait_for(lambda node: is_valid(node) and not node.codes(), *nodes)

    reboot(nodes[:1], 0)
    assert len(read_member(nodes[0].data).certificate_ranks) == 2


def test_standby_renews_after_years_and_its_replaced_key_needs_a_token(nodes):
    voter, standby = pair = nodes[:2]
    form(voter)
    line = voter.join_line()
    standby.join(line)
    wait_for(writes, standby)
    file = Pki.of(standby.data).node_file
    replaced = file.read_bytes()

    stop(standby)
    reboot([voter], 3 * YEAR)
    seen = read_member(voter.data).certificate_ranks
    standby.shift_clock(3 * YEAR)
    standby.join(line)  # as a container does, whose command still has the old token
    wait_for(lambda node: writes(node) and is_valid(node, 3 * YEAR), *pair)
    wait_for(lambda node: read_member(node.data).certificate_ranks != seen, voter)

    stop(standby)
    file.write_bytes(replaced)
    reboot([voter], 3 * YEAR)
    standby.start()
    reason = wording("certificate.outside_dates_replaced")
    wait_for(lambda node: any(says(cause["text"], reason) for cause in node.causes()[:1]), *pair)
    cause = standby.causes()[0]

    stop(standby)
    standby.join(run_advice(cause, voter))
    wait_for(writes, standby)


def test_removed_member_with_an_expired_certificate_learns_of_its_removal(nodes):
    voter, removed, _ = nodes
    form(voter, removed)
    stop(removed)
    command("remove-node", removed.name, f"--data-dir={voter.data}")
    for node in (voter, removed):
        node.shift_clock(3 * YEAR)

    removed.start()

    assert removed.wait_exit(40) == 0
    assert LogEvent.MEMBER_REMOVED in removed.log.read_text()


@pytest.mark.nightly(part="clusters")
def test_node_joins_after_a_first_start_in_1970_without_a_restart(nodes):
    first, second, _ = nodes
    first.shift_clock(TO_1970)
    form(first)

    first.shift_clock(0)

    wait_for(lambda node: LogEvent.CERTIFICATE_RENEWED in node.log.read_text(), first)
    join_all(first, [second])
    wait_for(writes, second)


def test_ca_that_0_3_0_created_in_1970_is_replaced_as_the_status_advises(nodes, old_version):
    leader, other = pair = nodes[:2]
    for node in pair:
        node.version = old_version
        node.shift_clock(TO_1970)
    form(leader, other)
    leader.ask("KV/Put", rpc_pb2.PutRequest(key=b"kept"), rpc_pb2.PutResponse)
    leader.version = other.version = None
    reboot(pair, 0, 0)
    (cause,) = (cause for cause in leader.causes() if cause["code"] == "ca-dates")
    assert says(cause["advice"], wording("certificate.new_ca_advice"))

    stop(other, leader)
    paste(f"{command_in(cause, '--new-ca')} --data-dir {leader.data}")
    shutil.rmtree(other.data)
    form(leader, other)

    assert other.ask("KV/Range", rpc_pb2.RangeRequest(key=b"kept"), rpc_pb2.RangeResponse).count
    wait_for(lambda node: not node.codes(), leader)


def test_dates_of_the_operators_certificates_are_checked_and_named(nodes, tmp_path):
    _, wrong = pair = nodes[:2]
    authority = Authority(tmp_path)
    issued = authority.issue("peer")
    urls = {node.name: f"https://127.0.0.1:{node.peer}" for node in pair}
    for node in pair:
        node.flags = (
            f"--listen-peer-urls={urls[node.name]}",
            f"--initial-advertise-peer-urls={urls[node.name]}",
            f"--initial-cluster={','.join(map('='.join, urls.items()))}",
            f"--peer-cert-file={issued.cert_file}",
            f"--peer-key-file={issued.key_file}",
            f"--peer-trusted-ca-file={authority.ca_file}",
        )
        node.start()
    wait_for(writes, *pair)

    stop(wrong)
    wrong.shift_clock(TO_1970)
    wrong.start()

    wait_for(lambda node: node.codes()[:3] == ["no-quorum", "peer-tls", "clock-wrong"], wrong)
    wait_for(lambda node: node.codes()[:2] == ["no-quorum", "peer-tls"], *pair)
    wrong.shift_clock(0)
    wait_for(writes, *pair)
