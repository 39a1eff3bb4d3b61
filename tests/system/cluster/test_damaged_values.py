"""A running node neither serves nor keeps a damaged value."""

import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import grpc
import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli import status_text
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.notifications.messages import Occasion, compose
from kvshim.notifications.problems import observation_of
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.recovery.offline.offline_member import opened_log
from kvshim.store.backend.datadir import DataDir
from raft.interface import Entry
from tests.support.datastore import Datastore, Kind
from tests.support.terminal import commands_in, paste_all
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import recover, with_learner
from tests.system.cluster.repairs import (
    CHANGE,
    SECONDS_MAX,
    alarms,
    change,
    give_up_the_value,
    lines,
    store_of,
    wait_repaired,
)

IS_RIGHT = pb.Compare(key=b"victim", target="VALUE", value=b"right")
IS_LESS = pb.Compare(key=b"victim", target="VALUE", result="LESS", value=b"s")
PUT_THEN = pb.RequestOp(request_put=pb.PutRequest(key=b"then"))


def refusal(call: Callable[[], object]) -> str:
    with pytest.raises(grpc.RpcError) as refused:
        call()
    assert refused.value.code() is grpc.StatusCode.DATA_LOSS
    return refused.value.details()


def require_named(member: Member, way_out: str = "--accept-data-loss") -> None:
    """The status, and the message that is made from it, name the key but not its value."""

    def named() -> str:
        status = ask_node(member.data_dir)
        shown = [line for line in status_text.lines(status) if line.endswith("[store-damaged]")]
        if not any("'victim'" in line for line in shown):
            return ""
        return compose(Occasion.PROBLEM, observation_of(status).problems.values(), "", "").body

    message = wait_until(named, SECONDS_MAX, member.tail)
    assert "'victim'" in message
    assert "wrong" not in message
    assert way_out in message


def test_sole_member_whose_backups_cannot_help_names_the_key(tmp_path: Path) -> None:
    absent = f"--backup-to={tmp_path / 'unmounted'}"
    with Cluster(1, tmp_path, "--scrub-interval=1s", absent) as cluster:
        put(cluster.start().target, b"victim", b"right")
        (member,) = cluster.members
        change(member, CHANGE)
        require_named(member, "#a-damaged-value")


def test_sole_member_names_the_key_that_its_scrub_finds_also_after_a_restart(
    tmp_path: Path,
) -> None:
    with Cluster(1, tmp_path, "--scrub-interval=1s") as cluster:
        put(cluster.start().target, b"victim", b"right")
        (member,) = cluster.members
        member.stop()
        change(member, CHANGE)
        for _ in range(2):
            cluster.restart(member)
            cluster.wait_leader()
            require_named(member)
            member.stop()


def test_sole_member_names_a_damaged_key_and_lets_it_be_overwritten(form: FormCluster) -> None:
    cluster = form(1)
    (member,) = cluster.members
    put(member.target, b"victim", b"right")
    member.stop()
    change(member, CHANGE)
    cluster.restart(member)
    cluster.wait_leader()
    with client(member.target) as etcd, etcd.watch_stream() as stream:
        assert "victim" in refusal(lambda: etcd.range(b"victim"))
        assert "victim" in refusal(lambda: etcd.list_prefix(b"v", revision=2))
        stream.create(b"victim", start_revision=1)
        assert stream.next().compact_revision == 3
        ((named, alarm),) = wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
        assert "victim" in lines(member, LogEvent.DAMAGE_FOUND)[0]["place"]
        require_named(member)

        etcd.alarm(pb.AlarmRequest.DEACTIVATE, member_id=named, alarm=alarm)
        refusal(lambda: etcd.put(b"victim", ignore_value=True))
        refusal(lambda: etcd.txn([PUT_THEN], compare=[IS_RIGHT]))
        stream.create(b"victim", prev_kv=True)
        assert not etcd.put(b"victim", b"new", prev_kv=True).HasField("prev_kv")
        (event,) = stream.events(1)
        assert (event.kv.version, event.HasField("prev_kv")) == (2, False)
        etcd.compact(etcd.revision(), physical=True)

        wait_until(lambda: member.page("/readyz")[0] == 200, SECONDS_MAX, member.tail)
        assert etcd.range(b"victim").kvs[0].value == b"new"


@pytest.mark.nightly(part="repairs")
def test_value_that_is_damaged_on_all_members_can_be_given_up(form: FormCluster) -> None:
    cluster = form(3)
    first = cluster.members[0]
    put(first.target, b"victim", b"right")
    cluster.wait_same_revision()
    for member in cluster.members:
        change(member, CHANGE)
    for member in cluster.members:
        with client(member.target) as etcd:
            refusal(lambda: etcd.put(b"victim", ignore_value=True))
            refusal(lambda: etcd.txn([PUT_THEN], compare=[IS_RIGHT]))
    wait_until(
        lambda: len(alarms(cluster)) == 3, SECONDS_MAX, first.tail, ignoring=(grpc.RpcError,)
    )
    advice = [cause.advice for cause in ask_node(first.data_dir).health.causes]
    assert "repair --member" not in str([advice, lines(first, LogEvent.ALARM_RAISED)])

    give_up_the_value(cluster)

    for member in cluster.members:
        wait_repaired(member)
        assert member.page("/readyz")[0] == 200
    assert not alarms(cluster)
    put(first.target, b"after", b"x")


def append_writes(member: Member, *commands: Command) -> None:
    """Log the commands between two puts, as if the stopped member had not applied them yet."""
    before, after = (Command(id=1, put=pb.PutRequest(key=key)) for key in (b"before", b"after"))
    with closing(DataDir.open(member.data_dir)) as directory, opened_log(directory) as log:
        for command in (before, *commands, after):
            data = command.SerializeToString()
            log.append([Entry(log.last_index + 1, log.hard_state.term, data)])


def restart_with_damage(cluster: Cluster, *logged: Command) -> Member:
    (member,) = cluster.members
    put(member.target, b"victim", b"right")
    member.stop()
    change(member, CHANGE)
    append_writes(member, *logged)
    cluster.restart(member)
    cluster.wait_leader()
    found = wait_until(lambda: lines(member, LogEvent.DAMAGE_FOUND), SECONDS_MAX, member.tail)
    assert "victim" in found[0]["place"]
    return member


def test_sole_member_applies_logged_writes_that_need_a_damaged_value(form: FormCluster) -> None:
    cluster = form(1)
    member = restart_with_damage(
        cluster,
        Command(id=1, put=pb.PutRequest(key=b"victim", ignore_value=True)),
        Command(id=1, txn=pb.TxnRequest(compare=[IS_RIGHT], success=[PUT_THEN])),
    )
    wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
    with client(member.target) as etcd:
        assert "victim" in refusal(lambda: etcd.range(b"victim"))
        assert [etcd.range(key).kvs[0].mod_revision for key in (b"then", b"after")] == [5, 6]
    give_up_the_value(cluster)
    wait_until(lambda: member.page("/readyz")[0] == 200, SECONDS_MAX, member.tail)


def test_sole_member_keeps_running_at_a_write_that_it_cannot_apply(form: FormCluster) -> None:
    cluster = form(1)
    member = restart_with_damage(cluster, Command(id=1, txn=pb.TxnRequest(compare=[IS_LESS])))

    def advised() -> list[str]:
        commands = commands_in(ask_node(member.data_dir).health.causes[0].advice)
        return [each for each in commands if "--accept-data-loss" in each]

    for _ in range(2):  # at the second start, the entry is known to be committed
        cluster.start_all()
        (command,) = wait_until(advised, SECONDS_MAX, member.tail, ignoring=(KvshimError,))
        member.stop()

    assert "victim" in paste_all(command)
    cluster.restart(member)
    put(cluster.wait_leader().target, b"later", b"")
    with client(member.target) as etcd:
        assert etcd.range(b"after").kvs
        assert not etcd.range(b"victim").kvs


def test_recovery_discards_a_logged_write_that_needs_a_damaged_value(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    put(leader.target, b"victim", b"right")
    for member in cluster.members:
        member.stop()
    change(leader, CHANGE)
    append_writes(leader, Command(id=1, txn=pb.TxnRequest(compare=[IS_LESS])))

    assert recover(leader.data_dir, "--yes").returncode == 1
    done = recover(leader.data_dir, "--yes", "--accept-data-loss")
    assert (done.returncode, "victim" in done.stdout) == (0, True), done.stderr

    cluster.restart(leader)
    cluster.wait_leader()
    with client(leader.target) as etcd:
        assert not etcd.range(b"victim").kvs
        etcd.put(b"victim", b"new")
        values = [etcd.range(key).kvs[0].value for key in (b"before", b"victim", b"after")]
    assert values == [b"", b"new", b""]


def test_follower_is_repaired_before_it_compares_a_damaged_value(form: FormCluster) -> None:
    cluster = form(3)
    leader, victim = cluster.wait_leader(), cluster.followers()[0]
    put(leader.target, b"victim", b"right")
    cluster.wait_same_revision()
    with client(victim.target) as damaged, damaged.watch_stream() as stream:
        stream.create(b"other")
        change(victim, CHANGE)
        with client(leader.target) as etcd:
            assert etcd.txn([PUT_THEN], compare=[IS_RIGHT]).succeeded
        assert stream.next(SECONDS_MAX).compact_revision > 2
        wait_repaired(victim)
        assert damaged.range(b"then").kvs
    assert not lines(leader, LogEvent.ALARM_RAISED)
    require_new_list(victim.target, 2)


def test_overwrite_on_a_sole_voter_waits_for_its_backups(form: FormCluster, tmp_path: Path) -> None:
    (nas := tmp_path / "nas").mkdir()
    (member,) = form(1, f"--backup-to={nas}").members
    wait_until(lambda: lines(member, LogEvent.BACKUP_COPIED), SECONDS_MAX, member.tail)
    put(member.target, b"victim", b"right")
    change(member, CHANGE)
    with client(member.target) as etcd:
        with suppress(grpc.RpcError):  # the repair may outlast the request
            assert etcd.put(b"victim", b"new", prev_kv=True).prev_kv.value == b"right"
        wait_repaired(member)
        assert [etcd.range(b"victim", revision=n).kvs[0].value for n in (2, 3)] == [
            b"right",
            b"new",
        ]


@pytest.mark.nightly(part="repairs")
def test_overwrite_on_a_sole_voter_continues_if_its_standby_is_down(form: FormCluster) -> None:
    cluster = form(1)
    voter, standby, _ = with_learner(cluster)
    put(voter.target, b"victim", b"right")
    standby.kill()
    change(voter, CHANGE)

    def is_overwritten() -> bool:
        with client(voter.target) as etcd:
            return etcd.range(b"victim").kvs[0].value == b"new"

    with suppress(grpc.RpcError):  # the search for a copy may outlast the request
        put(voter.target, b"victim", b"new")
    wait_until(is_overwritten, SECONDS_MAX, voter.tail, ignoring=(grpc.RpcError,))
    voter.kill()
    cluster.restart(voter)
    wait_until(is_overwritten, SECONDS_MAX, voter.tail, ignoring=(grpc.RpcError,))


def require_new_list(target: str, revision: int) -> None:
    """A watch that resumes after `revision` ends as compacted, and the one after a list works."""
    with client(target) as etcd, etcd.watch_stream() as stream:
        stream.create(b"victim", start_revision=revision + 1)
        assert stream.next().compact_revision > revision
        stream.create(b"victim", start_revision=etcd.revision() + 1)
        etcd.put(b"victim", b"later")
        assert stream.events(1)[0].kv.value == b"later"


def test_client_lists_again_after_a_crash_and_a_repair(form: FormCluster, tmp_path: Path) -> None:
    (nas := tmp_path / "nas").mkdir()
    cluster = form(1, f"--backup-to={nas}")
    (member,) = cluster.members
    wait_until(lambda: lines(member, LogEvent.BACKUP_COPIED), SECONDS_MAX, member.tail)
    put(member.target, b"victim", b"right")
    member.kill()
    Path(f"{store_of(member)}-wal").unlink()
    cluster.restart(member)
    cluster.wait_leader()
    require_new_list(member.target, 2)


def test_front_end_ends_its_watches_and_rebuilds_its_cache(tmp_path: Path) -> None:
    with Datastore(Kind.FRONT_END, tmp_path) as node:
        with client(node.target) as etcd, etcd.watch_stream() as stream:
            etcd.put(b"victim", b"right")
            stream.create(b"other")
            with closing(sqlite3.connect(max(node.data_dir.glob("kv-*.db")))) as db, db:
                db.execute(CHANGE)
            refusal(lambda: etcd.range(b"victim"))
            assert stream.next(SECONDS_MAX).compact_revision
        assert node.wait_exit(SECONDS_MAX) == 1
        node.start()
        with client(node.target) as etcd:
            assert etcd.range(b"victim").kvs[0].value == b"right"
        require_new_list(node.target, 2)
