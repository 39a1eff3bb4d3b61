"""Every member's store is damaged. The advice loses nothing that one of them still holds."""

import re
from contextlib import ExitStack
from types import SimpleNamespace

import grpc
import pytest

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.cluster.repairs import (
    CHANGE,
    alarms,
    change,
    give_up_the_value,
    id_of,
    store_of,
    writable,
)

pytestmark = pytest.mark.timeout(600)
nightly = pytest.mark.nightly(part="repairs")

SECONDS_MAX = 150
OWN_KEYS, VICTIM = [b"key-015", b"key-045", b"key-075"], b"victim"
KEYS = [b"key-%03d" % number for number in range(120)]
KEYS.insert(105, VICTIM)
VALUES = {key: b"value of " + key + b"." * 400 for key in KEYS}


def flip_bit(content, at):
    content[at] ^= 1


def zero_page(content, at):
    size = int.from_bytes(content[16:18])
    content[at - at % size : at - at % size + size] = bytes(size)


def damaged(form, harm, *everywhere, written_later=None):
    """Three running members, each harmed in one of `OWN_KEYS`, and in the keys `everywhere`."""
    cluster = form(3)
    with client(cluster.wait_leader().target) as etcd:
        for key, value in (*VALUES.items(), *(written_later or {}).items()):
            etcd.put(key, value)
    cluster.wait_same_revision()
    for member in cluster.members:
        member.stop()
    for member, own in zip(cluster.members, OWN_KEYS, strict=True):
        content = bytearray(store_of(member).read_bytes())
        for key in (own, *everywhere):
            harm(content, content.rindex(VALUES[key]))
        store_of(member).write_bytes(content)
    cluster.start()
    return cluster


def notice(cluster):
    for member in cluster.members:
        with client(member.target) as etcd, pytest.raises(grpc.RpcError):
            etcd.list_prefix(b"key-", serializable=True)


def status_of(member):
    return AdminClient(member.data_dir / SOCKET_NAME).call_json("status")


def advice_of(member):
    """The first cause in the member's status, once it advises a command for its damage."""

    def advised():
        first = next(iter(status_of(member)["causes"]), {})
        return first.get("code") == "store-damaged" and "`" in first["advice"] and first

    return wait_until(advised, SECONDS_MAX, member.tail, ignoring=(KvshimError,), every=1)


def require_one_advice(cluster, member):
    """The text has a problem for each damaged store, and one repair. The JSON has all findings."""
    wait_until(lambda: len(alarms(cluster)) == 3, SECONDS_MAX, cluster.log_tails)
    codes = sorted(cause["code"] for cause in status_of(member)["causes"])
    assert codes == sorted(["corrupt", "repairing", "store-damaged"] * 3)
    shown = paste(f"kvshim status --data-dir {member.data_dir}", check=False).stdout
    assert re.findall(r"(?m)^(\w+): .* \[(.*)\]$", shown) == [("Problem", "store-damaged")] * 3
    keep, repair = steps_in(shown)
    assert (keep.command, repair.command) == ("", command_in(advice_of(member), "repair"))


def repair_as_advised(member, *, code=0):
    cause = advice_of(member)
    assert not any(step.loses for step in steps_in(cause))
    assert "key-" not in cause["text"]
    done = paste(command_in(cause, "repair"), check=False, timeout=SECONDS_MAX)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr


def values_of(member):
    with client(member.target) as etcd:
        return {kv.key: kv.value for kv in etcd.range(b"key", range_end=b"w").kvs}


def require_healed(cluster, values):
    def is_healthy():
        return all(status_of(member)["healthy"] for member in cluster.members)

    wait_until(is_healthy, SECONDS_MAX, cluster.log_tails, every=2)
    assert writable(cluster)
    assert [values_of(member) for member in cluster.members] == [values] * 3
    ((_, compacted),) = set(cluster.hashes(cluster.wait_same_revision()))
    return compacted


def hang_all_writes(cluster, keys):
    """One write that needs a dead page of every member."""
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"new")) for key in keys]
    with client(cluster.wait_leader().target) as etcd, pytest.raises(grpc.RpcError):
        etcd.txn(puts)


def test_advised_repair_takes_the_missing_version_from_a_damaged_member(form):
    cluster = form(3)
    first = cluster.members[0]
    for key in OWN_KEYS:
        put(first.target, key, b"right")
    cluster.wait_same_revision()
    for member, key in zip(cluster.members, OWN_KEYS, strict=True):
        change(member, CHANGE.replace("victim", key.decode()))
    notice(cluster)
    require_one_advice(cluster, first)
    repair_as_advised(first)
    assert values_of(first) == dict.fromkeys(OWN_KEYS, b"right")
    assert id_of(first) not in dict(alarms(cluster))


@nightly
@pytest.mark.parametrize("harm", [flip_bit, zero_page])
def test_members_that_are_damaged_in_other_keys_lose_nothing(form, harm):
    cluster = damaged(form, harm)
    notice(cluster)
    repair_as_advised(cluster.members[0])
    assert require_healed(cluster, VALUES) == -1


@nightly
def test_recover_does_not_give_up_a_member_whose_rows_the_others_need(form):
    cluster = damaged(form, zero_page)
    notice(cluster)
    for member in cluster.members:
        advice_of(member)
    first = cluster.members[0]
    first.stop()

    compared = paste(f"kvshim recover --data-dir {first.data_dir}", check=False).stdout
    start, otherwise, *_ = steps_in(compared)
    assert says(start.line, wording("recover.start_to_repair"))
    assert says(otherwise.line, wording("recover.if_start_fails"))

    cluster.restart(first)
    notice(cluster)
    repair_as_advised(first)
    require_healed(cluster, VALUES)


@nightly
def test_only_the_key_that_no_member_holds_is_given_up(form):
    cluster = damaged(form, flip_bit, VICTIM)
    notice(cluster)
    for member in cluster.members:
        for said in (repair_as_advised(member, code=1), str(advice_of(member))):
            assert ("'victim'" in said, "key-" in said) == (True, False), said
            assert "#a-damaged-value" in said
    cause = advice_of(cluster.members[0])
    give_up_the_value(cluster)
    paste(command_in(cause, "repair"))
    require_healed(cluster, VALUES | {VICTIM: b"new"})


@nightly
@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_old_version_that_no_member_holds_costs_no_key(form):
    cluster = damaged(form, flip_bit, VICTIM, written_later={VICTIM: b"later"})
    notice(cluster)
    wait_until(lambda: len(alarms(cluster)) == 3, SECONDS_MAX, ignoring=(grpc.RpcError,))
    first = cluster.members[0]
    refusal = repair_as_advised(first, code=1)
    assert "victim" not in refusal
    for step in steps_in(refusal):
        if step.command:
            paste(step.command.replace("etcdctl", f"{ETCDCTL} --endpoints={first.target}"))
    require_healed(cluster, VALUES | {VICTIM: b"later"})


@nightly
def test_member_that_is_down_is_named_before_anything_is_given_up(form):
    cluster = damaged(form, flip_bit)
    first, second, third = cluster.members
    second.stop()
    path = store_of(second)
    path.write_bytes(path.read_bytes().replace(b"value of key-015", b"wrong of key-015"))
    cluster.start()
    notice(cluster)
    third.stop()

    start, again, *rest = steps_in(repair_as_advised(first, code=1))
    assert f" {third.name}," in start.line
    assert f" {third.name}," in next(step.line for step in rest if step.loses)
    cluster.start()
    paste(again.command)
    require_healed(cluster, VALUES)


@nightly
@pytest.mark.parametrize("restarts", [0, 1])
def test_write_that_hangs_on_every_member_is_applied_after_the_repair(form, restarts):
    cluster = damaged(form, zero_page)
    hang_all_writes(cluster, OWN_KEYS)
    for _ in range(restarts):
        for member in cluster.members:
            member.stop()
        cluster.start_all()
    repair_as_advised(cluster.members[0])
    require_healed(cluster, VALUES | dict.fromkeys(OWN_KEYS, b"new"))


@nightly
def test_recovery_from_a_page_that_is_dead_everywhere_keeps_what_the_others_hold(form):
    cluster = damaged(form, zero_page, VICTIM)
    first, *others = cluster.members
    stores = b"".join(store_of(member).read_bytes() for member in cluster.members)
    held = {key: value for key, value in VALUES.items() if value in stores}
    hang_all_writes(cluster, [VICTIM])
    refusal = repair_as_advised(first, code=1)
    assert says(refusal, wording("repair.try_others"))

    first.stop()
    printed = paste(command_in(refusal, "recover")).stdout
    for member in others:
        member.stop()
    cluster.restart(first)

    assert writable(cluster)
    assert values_of(first) == held | {VICTIM: b"new"}
    assert all(key.decode() in printed for key in VALUES.keys() - held.keys() - {VICTIM})


@nightly
@pytest.mark.parametrize("command", ["repair", "recover"])
def test_sole_voter_gets_its_key_from_a_damaged_standby_over_tls(tmp_path, command):
    voter, standby = nodes = Node(tmp_path, "voter"), Node(tmp_path, "standby")
    members = [
        SimpleNamespace(data_dir=node.data, target=f"127.0.0.1:{node.client}", tail=node.tail)
        for node in nodes
    ]
    values = dict.fromkeys(OWN_KEYS[:2], b"right")

    def answerer(node):
        """The standby forwards its clients until it has a store."""
        return node.ask("KV/Range", pb.RangeRequest(key=b"any"), pb.RangeResponse).header.member_id

    with ExitStack() as running:
        for node in nodes:
            running.callback(node.kill)
        voter.start()
        wait_on_nodes(voter.members, voter.tail)
        join_all(voter, [standby])
        wait_on_nodes(lambda: answerer(standby) != answerer(voter), standby.tail)
        for key, value in values.items():
            put(members[0].target, key, value)
        wait_on_nodes(lambda: values_of(members[1]) == values, standby.tail)
        for member, key in zip(members, values, strict=True):
            change(member, CHANGE.replace("victim", key.decode()))
        notice(SimpleNamespace(members=members))

        if command == "repair":
            repair_as_advised(members[0])
        else:
            voter.kill()
            paste(f"kvshim recover --from-this-node --accept-data-loss --data-dir {voter.data}")
            standby.kill()
            voter.start()

        def is_healthy():
            return status_of(members[0])["healthy"]

        wait_until(is_healthy, SECONDS_MAX, voter.tail, ignoring=(KvshimError,), every=2)
        assert values_of(members[0]) == values
