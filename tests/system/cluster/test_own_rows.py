"""One node without backups rebuilds its store if that loses no key, and otherwise keeps running."""

import shutil
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import grpc
import pytest

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import to_json
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.repairs import (
    REBUILT,
    REPAIRS_MAX,
    Part,
    begin_repair,
    end_repair,
    recorded_repairs,
)
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from raft.interface import Entry
from raft.storage.log_storage import LogStorage
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.page_damage import (
    PAGE_BYTES,
    flip,
    overstate_length,
    overwrite,
    page_with,
    root_of,
)
from tests.support.receiver import Receiver
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.repairs import (
    SECONDS_MAX,
    alarms,
    id_of,
    lines,
    repair,
    store_of,
    wait_repaired,
    writable,
)
from tests.system.cluster.small_disk import SmallDisk

OLD = {b"key%02d" % number: b"old %02d " % number * 150 for number in range(40)}
NEW = {key: value.replace(b"old", b"new") for key, value in OLD.items()}
SCRUB = "--scrub-interval=1s"

nightly = pytest.mark.nightly(part="repairs")


def filled(form: FormCluster, *flags: str) -> tuple[Cluster, Member]:
    """A stopped node, with two versions of each key."""
    cluster = form(1, *flags)
    (member,) = cluster.members
    with client(member.target) as etcd:
        for key, value in (*OLD.items(), *NEW.items()):
            etcd.put(key, value)
    member.stop()
    return cluster, member


def start(cluster: Cluster) -> None:
    cluster.restart(cluster.members[0])
    cluster.wait_leader()


def listed(member: Member) -> dict[bytes, bytes]:
    with client(member.target) as etcd:
        return {each.key: each.value for each in etcd.list_prefix(b"key").kvs}


def require_data_loss(call: Callable[[], object]) -> None:
    with pytest.raises(grpc.RpcError) as refused:
        call()
    assert refused.value.code() is grpc.StatusCode.DATA_LOSS


def damage_cause(member: Member) -> Cause:
    """The cause in the status, once it has a command."""

    def advised() -> list[Cause]:
        causes = ask_node(member.data_dir).health.causes
        return [c for c in causes if c.code == StatusCode.STORE_DAMAGED and "`" in c.advice]

    return wait_until(advised, SECONDS_MAX, member.tail, ignoring=(KvshimError,))[0]


def require_healthy(cluster: Cluster, keys: dict[bytes, bytes] = NEW) -> None:
    """The node has these keys, writes through a compaction, and leaves an intact store."""
    (member,) = cluster.members
    wait_until(
        lambda: writable(cluster) and member.page("/readyz")[0] == 200, SECONDS_MAX, member.tail
    )
    with client(member.target) as etcd:
        etcd.compact(etcd.revision(), physical=True)
    assert listed(member) == keys
    member.stop()
    with opened_store(store_of(member)) as store:
        assert not find_damage(store)
    assert not list(member.data_dir.glob("kv-rebuild*"))


def miscount_free_bytes(store: Path) -> None:
    flip(store, page_with(store, NEW[b"key20"]) + 7)


def zero_old_versions(store: Path) -> None:
    overwrite(store, page_with(store, OLD[b"key20"]))


def flip_an_old_value(store: Path) -> None:
    flip(store, store.read_bytes().rindex(OLD[b"key20"]))


def flip_a_present_value(store: Path) -> None:
    flip(store, store.read_bytes().rindex(NEW[b"key20"]))


def test_harmless_bit_is_repaired_with_one_message(form: FormCluster, tmp_path: Path) -> None:
    with Receiver(tmp_path / "receiver") as receiver:
        cluster, member = filled(form, SCRUB, *receiver.flags("10s"))
        miscount_free_bytes(old := store_of(member))
        start(cluster)
        assert "--backup-to" in receiver.wait("repaired").body
        with client(member.target) as etcd, etcd.watch_stream() as stream:
            stream.create(b"key00", start_revision=3)
            assert stream.next().compact_revision
        require_healthy(cluster)
    assert len(receiver.messages) == 1
    assert not lines(member, LogEvent.ALARM_RAISED)
    assert (member.data_dir / "damaged" / "store" / old.name).exists()


def test_compaction_that_meets_a_dead_page_leads_to_a_rebuild(form: FormCluster) -> None:
    cluster, member = filled(form)
    zero_old_versions(store_of(member))
    start(cluster)
    with client(member.target) as etcd:
        etcd.compact(etcd.revision())
    wait_repaired(member)
    require_healthy(cluster)


def test_rebuild_is_told_in_the_status_and_the_log(form: FormCluster) -> None:
    cluster, member = filled(form, SCRUB)
    miscount_free_bytes(store_of(member))
    start(cluster)
    wait_repaired(member)
    shown = paste(f"kvshim status --data-dir {member.data_dir}").stdout
    assert REBUILT in shown
    (note,) = ask_node(member.data_dir).health.causes
    assert note.code == StatusCode.REPAIRED
    assert "--backup-to" in note.advice
    paste(f"kvshim status --check --data-dir {member.data_dir}")
    (done,) = lines(member, LogEvent.RESYNC_DONE)
    assert REBUILT in str(done)


def test_read_of_a_dead_page_reports_data_loss_and_status_advises_once(form: FormCluster) -> None:
    cluster, member = filled(form)
    overwrite(store_of(member), page_with(store_of(member), NEW[b"key20"]))
    start(cluster)
    require_data_loss(lambda: listed(member))
    wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
    command = command_in(to_json(damage_cause(member)), "recover")
    shown = paste(f"kvshim status --data-dir {member.data_dir}", check=False).stdout
    assert f"[{StatusCode.CORRUPT}]" in shown
    assert shown.count(command) == 1


def test_advice_for_an_old_version_keeps_its_key(form: FormCluster) -> None:
    cluster, member = filled(form, SCRUB, "--self-repair=false")
    flip_an_old_value(store_of(member))
    start(cluster)
    cause = damage_cause(member)
    assert "key20" not in cause.text
    assert not lines(member, LogEvent.RESYNC_STARTED)
    assert says(paste(command_in(to_json(cause), "repair")).stdout, wording("repair.done_alone"))
    wait_repaired(member)
    require_healthy(cluster)


@nightly
@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_old_version_is_compacted_away_if_the_backups_cannot_help(
    form: FormCluster, tmp_path: Path
) -> None:
    cluster, member = filled(form, f"--backup-to={tmp_path / 'unmounted'}")
    flip_an_old_value(store_of(member))
    start(cluster)
    with client(member.target) as etcd:
        require_data_loss(lambda: etcd.range(b"key20", revision=30))
    wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
    cause = damage_cause(member)
    assert "key20" not in cause.text
    for word in ("disarm", "compact"):
        command = f"{ETCDCTL.parent}/{command_in(to_json(cause), word)}"
        paste(command, env={"ETCDCTL_ENDPOINTS": member.target})
    require_healthy(cluster)
    assert store_of(member).name == "kv-1.db"


@nightly
def test_flipped_key_costs_nothing(form: FormCluster) -> None:
    cluster, member = filled(form, SCRUB)
    store = store_of(member)
    content = store.read_bytes()
    in_head = content.rindex(b"key20", 0, content.rindex(NEW[b"key20"]))
    flip(store, content.rindex(b"key20", 0, in_head))
    start(cluster)
    wait_repaired(member)
    require_healthy(cluster)


@nightly
def test_lost_write_of_an_index_page_is_repaired(form: FormCluster) -> None:
    cluster, member = filled(form, SCRUB)
    offset = root_of(store := store_of(member), "history_life")
    stale = store.read_bytes()[offset : offset + PAGE_BYTES]
    start(cluster)
    put(member.target, b"key20", b"newest")
    member.stop()
    overwrite(store, offset, stale)
    start(cluster)
    wait_repaired(member)
    require_healthy(cluster, NEW | {b"key20": b"newest"})


@nightly
@pytest.mark.parametrize("damage", [miscount_free_bytes, overstate_length])
def test_rebuild_clears_the_alarm_of_an_earlier_run(
    form: FormCluster, damage: Callable[[Path], None]
) -> None:
    cluster, member = filled(form)
    start(cluster)
    with client(member.target) as etcd:
        etcd.alarm(pb.AlarmRequest.ACTIVATE, member_id=id_of(member), alarm=pb.CORRUPT)
    member.stop()
    damage(store_of(member))
    start(cluster)
    wait_repaired(member)
    assert recorded_repairs(member.data_dir)[0].action == REBUILT
    require_healthy(cluster)


def test_logged_write_reads_history_before_a_rebuild_compacts_it(form: FormCluster) -> None:
    cluster, member = filled(form)
    zero_old_versions(store := store_of(member))
    overwrite(store, root_of(store, "history_life"))
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"key00", revision=80))
    write = pb.RequestOp(request_put=pb.PutRequest(key=b"key-logged", value=b"x"))
    data = Command(id=1, txn=pb.TxnRequest(success=[read, write])).SerializeToString()
    with closing(LogStorage.open(member.data_dir / "raft.db")) as log:
        log.append([Entry(log.last_index + 1, log.last_term, data)])
    start(cluster)
    wait_repaired(member)
    require_healthy(cluster, NEW | {b"key-logged": b"x"})


@nightly
def test_node_at_its_limit_keeps_applying_when_a_compaction_fails(form: FormCluster) -> None:
    cluster, member = filled(form)
    for _ in range(REPAIRS_MAX):
        begin_repair(member.data_dir, Part.STORE, "damaged")
        end_repair(member.data_dir, Part.STORE, "replaced")
    zero_old_versions(store_of(member))
    start(cluster)
    with client(member.target) as etcd:
        require_data_loss(lambda: etcd.compact(etcd.revision(), physical=True))
        defragment = "etcdserverpb.Maintenance/Defragment"
        require_data_loss(
            lambda: etcd.call(defragment, pb.DefragmentRequest(), pb.DefragmentResponse)
        )
    wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
    member.stop()
    start(cluster)
    assert listed(member) == NEW
    paste(command_in(to_json(damage_cause(member)), "repair"))
    require_healthy(cluster)


@nightly
def test_refused_rebuild_is_repeated_once_the_lost_key_is_overwritten(form: FormCluster) -> None:
    cluster, member = filled(form)
    flip_a_present_value(store_of(member))
    start(cluster)
    require_data_loss(lambda: listed(member))
    ((named, alarm),) = wait_until(lambda: alarms(cluster), SECONDS_MAX, member.tail)
    assert command_in(repair(member).stderr, "recover", "--accept-data-loss")
    with client(member.target) as etcd:
        etcd.alarm(pb.AlarmRequest.DEACTIVATE, member_id=named, alarm=alarm)
        etcd.put(b"key20", NEW[b"key20"])
    wait_repaired(member)
    require_healthy(cluster)


@nightly
def test_rebuild_waits_for_room_and_changes_nothing_meanwhile(
    form: FormCluster, tmp_path: Path
) -> None:
    cluster, member = filled(form, SCRUB)
    flip_an_old_value(store_of(member))
    (member.data_dir / "reserve").unlink(missing_ok=True)
    files, disk = member.data_dir.rename(tmp_path / "files"), SmallDisk(member.data_dir)
    if not disk.mount(20 << 20):
        pytest.skip("needs root")
    try:
        shutil.copytree(files, member.data_dir, dirs_exist_ok=True)
        start(cluster)
        cause = damage_cause(member)
        assert command_in(to_json(cause), "compact")
        assert "key20" not in cause.text
        assert (store_of(member).name, recorded_repairs(member.data_dir)) == ("kv-1.db", [])
        assert disk.mount(1 << 30)
        wait_repaired(member)
        assert len(lines(member, LogEvent.RESYNC_STARTED)) == 2
        require_healthy(cluster)
    finally:
        disk.unmount()


@nightly
def test_node_serves_reads_while_a_write_waits_for_the_operator(form: FormCluster) -> None:
    cluster, member = filled(form)
    flip_a_present_value(store := store_of(member))
    overwrite(store, root_of(store, "history_life"))
    start(cluster)
    with client(member.target) as etcd:
        with suppress(grpc.RpcError):
            etcd.put(b"key-waits", b"x")
        cause, logged = damage_cause(member), member.status().raftIndex
        require_data_loss(lambda: etcd.put(b"key-refused", b"x"))
        assert etcd.range(b"key00").kvs[0].value == NEW[b"key00"]
    assert (member.status().raftIndex, member.page("/livez")[0]) == (logged, 200)
    assert len(lines(member, LogEvent.RESYNC_STARTED)) == 1
    assert not recorded_repairs(member.data_dir)

    member.stop()
    start(cluster)
    damage_cause(member)
    with client(member.target) as etcd:  # now the write might have been acknowledged
        require_data_loss(lambda: etcd.range(b"key00"))
        assert etcd.range(b"key00", serializable=True).kvs

    member.stop()
    assert "key20" in paste(command_in(to_json(cause), "recover")).stdout
    start(cluster)
    kept = {key: value for key, value in NEW.items() if key != b"key20"}
    require_healthy(cluster, kept | {b"key-waits": b"x"})


def test_service_that_cannot_open_its_store_fails_its_start_without_a_restart(
    form: FormCluster, tmp_path: Path
) -> None:
    cluster, member = filled(form)
    overwrite(store := store_of(member), root_of(store, "leases"))
    member.environment = {**member.environment, "NOTIFY_SOCKET": str(tmp_path / "systemd")}
    cluster.restart(member)
    assert member.wait_exit(60) == 4
    paste(command_in(member.log.read_text(), "recover"))
    start(cluster)
    require_healthy(cluster)


def test_node_that_cannot_open_its_store_waits_with_advice(
    form: FormCluster, tmp_path: Path
) -> None:
    with Receiver(tmp_path / "receiver") as receiver:
        cluster, member = filled(form, *receiver.flags("10s"))
        overwrite(store := store_of(member), root_of(store, "leases"))
        damaged = store.read_bytes()
        cluster.restart(member)
        message = receiver.wait("problem")
        assert [member.page(path)[0] for path in ("/livez", "/readyz")] == [200, 503]
        status = paste(f"kvshim status --data-dir {member.data_dir}", check=False)
        command = command_in(status.stdout + status.stderr, "recover")
        assert status.returncode != 0
        assert command in message.body
        member.stop()
        assert store.read_bytes() == damaged
        paste(command)
        start(cluster)
        require_healthy(cluster)
