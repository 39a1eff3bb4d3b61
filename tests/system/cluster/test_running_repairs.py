"""A running member reports damage of its store, and repairs it if no write is lost."""

import re
import shlex
import subprocess
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from raft.interface import Entry, Index
from raft.storage.log_storage import LogStorage
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic, client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import remove, with_learner
from tests.system.cluster.repairs import (
    CHANGE,
    DIVERGE,
    SECONDS_MAX,
    alarms,
    change,
    id_of,
    lines,
    repair,
    store_of,
    wait_repaired,
    writable,
)

KEYS = {b"page%02d" % number: b"content %02d " % number * 100 for number in range(60)}

nightly = pytest.mark.nightly(part="repairs")


@pytest.fixture
def nas(tmp_path: Path) -> Path:
    (tmp_path / "nas").mkdir()
    return tmp_path / "nas"


def unplug(nas: Path) -> None:
    nas.rename(nas.with_name("away"))
    nas.write_text("not a folder")


def plug_in(nas: Path) -> None:
    """In one step, or the node could create the folder in between."""
    nas.with_name("link").symlink_to(nas.with_name("away"))
    nas.with_name("link").replace(nas)


def run(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(KVSHIM), *words], capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )


def status(member: Member) -> subprocess.CompletedProcess[str]:
    return run("status", "--check", f"--data-dir={member.data_dir}")


def until(member: Member, look: Callable[[], object]) -> None:
    wait_until(look, SECONDS_MAX, member.tail)


def backed_up(form: FormCluster, nas: Path, *flags: str) -> tuple[Cluster, Member]:
    cluster = form(1, f"--backup-to={nas}", *flags)
    (member,) = cluster.members
    until(member, lambda: lines(member, LogEvent.BACKUP_COPIED))
    return cluster, member


def fill(member: Member) -> None:
    with client(member.target) as etcd:
        for key, value in KEYS.items():
            etcd.put(key, value)


def fill_stop_and_damage(member: Member) -> None:
    fill(member)
    stop_and_damage(member)


def stop_and_damage(member: Member) -> None:
    """Zero a page of values, which only a list reads."""
    member.stop()
    data = bytearray(store_of(member).read_bytes())
    size = int.from_bytes(data[16:18], "big")
    at = data.rindex(KEYS[b"page30"]) // size * size
    data[at : at + size] = bytes(size)
    store_of(member).write_bytes(data)


def listed(member: Member) -> dict[bytes, bytes] | None:
    with suppress(grpc.RpcError), client(member.target) as etcd:
        return {each.key: each.value for each in etcd.list_prefix(b"page").kvs}
    return None


def fails_to_repair(member: Member) -> bool:
    return listed(member) is None and bool(lines(member, LogEvent.RESYNC_FAILED))


def assert_heals(cluster: Cluster, member: Member) -> None:
    until(member, lambda: listed(member) == KEYS)
    wait_repaired(member)
    until(member, lambda: writable(cluster) and member.page("/readyz")[0] == 200)
    assert not list(member.data_dir.glob("kv-rebuild*"))


def test_single_node_reports_damage_and_heals_when_its_backups_return(
    form: FormCluster, nas: Path
) -> None:
    cluster, member = backed_up(form, nas)
    fill_stop_and_damage(member)
    unplug(nas)
    cluster.restart(member)
    until(member, lambda: fails_to_repair(member) and alarms(cluster))
    assert member.page("/readyz")[0] == 503
    said = status(member)
    assert (said.returncode, str(nas) in said.stdout) == (3, True)
    with client(member.target) as etcd:
        assert etcd.range(b"page59").kvs
    plug_in(nas)
    assert_heals(cluster, member)


def test_sole_voter_takes_the_store_of_its_standby(form: FormCluster) -> None:
    cluster = form(1)
    voter, _, _ = with_learner(cluster)
    put(voter.target, b"first", b"x")
    cluster.wait_same_revision()
    fill_stop_and_damage(voter)
    cluster.restart(voter)
    assert_heals(cluster, voter)
    assert not lines(voter, LogEvent.COMMITTED_LOST)


def three_damaged(form: FormCluster, nas: Path, *flags: str) -> Cluster:
    cluster = form(3, f"--backup-to={nas}", "--scrub-interval=1s", *flags)
    leader = cluster.wait_leader()
    until(leader, lambda: any(lines(each, LogEvent.BACKUP_COPIED) for each in cluster.members))
    fill(leader)
    cluster.wait_same_revision()
    for member in (*cluster.followers(), leader):
        stop_and_damage(member)
    return cluster


@nightly
def test_three_damaged_stores_heal_from_the_backups(form: FormCluster, nas: Path) -> None:
    cluster = three_damaged(form, nas)
    for member in cluster.members:
        cluster.restart(member)
    for member in cluster.members:
        assert_heals(cluster, member)


@nightly
def test_damaged_survivor_is_not_advised_as_the_newest_data(form: FormCluster, nas: Path) -> None:
    cluster = three_damaged(form, nas, "--self-repair=false")
    member = cluster.members[0]
    cluster.restart(member)
    directory = f"--data-dir={member.data_dir}"

    def advises_the_backups() -> bool:
        with suppress(grpc.RpcError), client(member.target) as etcd:
            etcd.range(b"page30", serializable=True)
        return f"kvshim restore --from {nas}" in run("status", "--all", directory).stdout

    until(member, advises_the_backups)


def test_alarms_go_with_a_removed_member_and_no_others(form: FormCluster) -> None:
    cluster = form(1)
    voter, learner, gone = with_learner(cluster)
    learner.kill()
    staying = {(each, pb.CORRUPT) for each in (0, 0x123, id_of(voter))}
    with client(voter.target) as etcd:
        for member_id, alarm in (*staying, (gone, pb.CORRUPT), (gone, pb.NOSPACE)):
            etcd.alarm(pb.AlarmRequest.ACTIVATE, member_id=member_id, alarm=alarm)
        remove(etcd, gone)
    until(voter, lambda: alarms(cluster) == staying)


@nightly
def test_damage_without_any_copy_is_reported_after_a_restart_too(form: FormCluster) -> None:
    cluster = form(1)
    (member,) = cluster.members
    fill_stop_and_damage(member)
    cluster.restart(member)
    until(member, lambda: fails_to_repair(member) and alarms(cluster))
    member.kill()
    cluster.restart(member)
    until(member, lambda: "kvshim recover" in status(member).stdout)
    assert member.page("/readyz")[0] == 503


@nightly
def test_with_repairs_off_the_advice_rebuilds_the_store(form: FormCluster, nas: Path) -> None:
    cluster, member = backed_up(form, nas, "--self-repair=false")
    fill_stop_and_damage(member)
    cluster.restart(member)
    until(member, lambda: fails_to_repair(member))
    assert member.page("/readyz")[0] == 503
    assert not alarms(cluster)
    (advice,) = re.findall("`kvshim (repair [^`]+)`", status(member).stdout)
    assert run(*shlex.split(advice)).returncode == 0
    assert listed(member) == KEYS
    assert member.page("/readyz")[0] == 200


@nightly
@pytest.mark.parametrize("finder", ["scrub", "backup"])
def test_changed_value_is_found_and_repaired(form: FormCluster, nas: Path, finder: str) -> None:
    _, member = backed_up(form, nas, *["--scrub-interval=1s"] * (finder == "scrub"))
    put(member.target, b"victim", b"right")
    change(member, CHANGE)
    if finder == "backup":
        run("backup", "now", f"--data-dir={member.data_dir}")
    wait_repaired(member)
    with client(member.target) as etcd:
        assert etcd.range(b"victim").kvs[0].value == b"right"


@nightly
def test_damage_that_stops_the_replay_is_refused_until_there_is_a_copy(
    form: FormCluster, nas: Path
) -> None:
    cluster, member = backed_up(form, nas)
    fill_stop_and_damage(member)
    command = Command(id=1, put=pb.PutRequest(key=b"page30", ignore_value=True))
    with closing(LogStorage.open(member.data_dir / "raft.db")) as log:
        log.append([Entry(Index(log.last_index + 1), log.last_term, command.SerializeToString())])
    unplug(nas)
    cluster.restart(member)
    assert member.wait_exit(SECONDS_MAX) == 1
    plug_in(nas)
    cluster.restart(member)
    assert_heals(cluster, member)


@nightly
def test_alarm_clears_after_a_start_has_replaced_the_store(form: FormCluster, nas: Path) -> None:
    cluster, member = backed_up(form, nas)
    fill_stop_and_damage(member)
    unplug(nas)
    cluster.restart(member)
    until(member, lambda: fails_to_repair(member) and alarms(cluster))
    member.kill()
    store_of(member).unlink()
    plug_in(nas)
    cluster.restart(member)
    assert_heals(cluster, member)


@nightly
def test_rebuild_under_load_loses_nothing(form: FormCluster, nas: Path, seed: int) -> None:
    cluster, member = backed_up(form, nas)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(100, SECONDS_MAX)
        done = repair(member)
        assert done.returncode == 0, done.stderr + member.tail()
        traffic.wait_writes(50, SECONDS_MAX)
        check_when_whole(cluster, traffic)


@nightly
def test_leader_that_differs_is_repaired_automatically(form: FormCluster) -> None:
    cluster = form(3, "--corrupt-check-time=1s")
    leader = cluster.wait_leader()
    put(leader.target, b"victim", b"right")
    cluster.wait_same_revision()
    change(leader, DIVERGE)
    wait_repaired(leader)
    until(leader, lambda: writable(cluster))
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1


@nightly
@pytest.mark.parametrize("when", ["running", "starting"])
def test_damaged_key_is_overwritten_although_the_backups_are_away(
    form: FormCluster, nas: Path, when: str
) -> None:
    cluster, member = backed_up(form, nas)
    put(member.target, b"victim", b"right")
    member.stop()
    unplug(nas)
    change(member, CHANGE)
    if when == "starting":
        data = Command(id=1, put=pb.PutRequest(key=b"victim", value=b"new")).SerializeToString()
        with closing(LogStorage.open(member.data_dir / "raft.db")) as log:
            log.append([Entry(Index(log.last_index + 1), log.last_term, data)])
    cluster.restart(member)
    if when == "running":
        with suppress(grpc.RpcError):  # the search may outlast the request
            put(cluster.wait_leader().target, b"victim", b"new")
    assert_overwritten(cluster)


@nightly
def test_key_that_is_damaged_on_all_members_does_not_hold_the_log(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    put(leader.target, b"victim", b"right")
    cluster.wait_same_revision()
    for member in cluster.members:
        change(member, CHANGE)
    with suppress(grpc.RpcError):
        put(leader.target, b"victim", b"new")
    assert_overwritten(cluster)


def assert_overwritten(cluster: Cluster) -> None:
    def is_applied() -> bool:
        with suppress(grpc.RpcError), client(cluster.members[0].target) as etcd:
            return bool(alarms(cluster)) and etcd.range(b"victim").kvs[0].value == b"new"
        return False

    wait_until(is_applied, 2 * SECONDS_MAX, cluster.log_tails)
