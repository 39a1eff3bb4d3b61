"""After a power cut or recorded damage, a node checks its store before it answers clients."""

import os
import sys
import time
from dataclasses import replace

import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.member_file import change_member, read_member
from tests.support.authority import Authority
from tests.support.messages import says, wording
from tests.support.previous_versions import START
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import kvshim, wait_sender
from tests.system.cluster.clients import put
from tests.system.cluster.outdated import first_read, read, reboot
from tests.system.cluster.repairs import SECONDS_MAX, change, lines, wait_repaired
from tests.system.deploy.kubeadm_pod import IN_POD

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

KEY = b"victim"
LOSE_PAGE = "DELETE FROM kv WHERE key = CAST('victim' AS BLOB)"

SLOW_CHECK = """
import asyncio, os
from kvshim.cluster.integrity import store_check
async def check_store(context, check=store_check.check_store):
    open(context.data_dir.with_name("checking"), "w").close()
    while not os.path.exists(context.data_dir.with_name("go-on")):
        await asyncio.sleep(0.05)
    return await check(context)
store_check.check_store = check_store
"""


def written(cluster):
    """The members, the leader first, once all stores have the key on their disks."""
    leader = cluster.wait_leader()
    put(leader.target, KEY, b"right")
    cluster.wait_same_revision()
    for member in cluster.members:
        kvshim("du", f"--data-dir={member.data_dir}")  # it makes the node commit
    return leader, *(member for member in cluster.members if member is not leader)


def cut_power(*members):
    for member in members:
        member.kill()
        reboot(member.data_dir)


def record_damage(member):
    change_member(member.data_dir, lambda note: replace(note, is_damaged=True))


def start_slow_check(cluster, member):
    member.program = (sys.executable, "-c", SLOW_CHECK + START)
    cluster.restart(member)


def wait_checking(member):
    wait_until((member.directory / "checking").exists, SECONDS_MAX, member.tail)


def end_check(member):
    (member.directory / "go-on").touch()


@pytest.mark.parametrize("source", [pytest.param("backups", marks=pytest.mark.ci), "other members"])
def test_no_client_misses_a_key_that_a_power_cut_has_lost(form, tmp_path, source):
    flags = [f"--backup-to={tmp_path}"] * (source == "backups")
    cluster = form(3 if source == "other members" else 1, *flags)
    member = written(cluster)[-1]
    if flags:
        wait_sender(member.data_dir, after=time.time())
    change(member, LOSE_PAGE)
    cut_power(member)
    cluster.restart(member)
    assert first_read(member, KEY) == [b"right"]
    wait_repaired(member)


def test_node_without_another_copy_refuses_writes_at_once(form):
    cluster = form(1)
    (member,) = written(cluster)
    change(member, LOSE_PAGE)
    cut_power(member)
    cluster.restart(member)
    wait_until(lambda: lines(member, LogEvent.ALARM_RAISED), SECONDS_MAX, member.tail)


def test_member_is_repaired_by_its_peers_after_all_have_lost_power(form):
    cluster = form(3)
    damaged, *others = written(cluster)
    change(damaged, LOSE_PAGE)
    cut_power(*cluster.members)
    cluster.start_all()
    assert [first_read(member, KEY) for member in (damaged, *others)] == [[b"right"]] * 3
    wait_repaired(damaged)


def test_damaged_survivor_still_answers_serializable_reads(form):
    cluster = form(3)
    put(cluster.wait_leader().target, b"other", b"intact")
    survivor, *_ = written(cluster)
    change(survivor, LOSE_PAGE)
    cut_power(*cluster.members)
    cluster.restart(survivor)
    wait_until(lambda: read(survivor, b"other", serializable=True), SECONDS_MAX, survivor.tail)


def test_crash_without_a_reboot_and_a_clean_stop_start_no_check(form):
    cluster = form(1)
    (member,) = written(cluster)
    member.kill()
    start_slow_check(cluster, member)
    first_read(member, KEY)
    member.stop()
    reboot(member.data_dir)
    cluster.restart(member)
    first_read(member, KEY)
    assert not (member.directory / "checking").exists()


@pytest.mark.alone
@pytest.mark.parametrize(("members", "reason"), [(3, "power cut"), (1, "recorded damage")])
def test_clients_wait_five_seconds_for_a_long_check_which_a_restart_repeats(form, members, reason):
    cluster = form(members)
    member = written(cluster)[-1]
    cut_power(member)
    if reason != "power cut":
        record_damage(member)
    start_slow_check(cluster, member)
    wait_checking(member)
    began = time.monotonic()
    first_read(member, KEY)
    assert 4 < time.monotonic() - began < 6.5

    member.stop()
    (member.directory / "checking").unlink()
    cluster.restart(member)
    wait_checking(member)
    end_check(member)
    first_read(member, KEY)
    note = read_member(member.data_dir)
    assert (note.is_unchecked, note.is_damaged) == (False, False)


def wait_held(member):
    def status():
        return kvshim("status", f"--data-dir={member.data_dir}")

    wait_until(lambda: lines(member, LogEvent.READY)[1:], SECONDS_MAX, member.tail)
    assert says(status(), wording("outdated.unchecked", name=member.name))
    assert read(member, KEY) is None


def test_recorded_damage_keeps_clients_away_while_the_others_can_serve(form):
    cluster = form(3)
    leader, other, member = written(cluster)
    member.stop()
    record_damage(member)
    start_slow_check(cluster, member)
    wait_held(member)
    assert (member.page("/livez")[0], member.page("/readyz")[0]) == (200, 503)

    other.kill()
    assert first_read(member, KEY) == [b"right"]
    put(leader.target, KEY, b"it has voted all along")


def test_damage_that_may_not_be_repaired_is_remembered(form, tmp_path):
    cluster = form(1, "--self-repair=false", "--scrub-interval=1s", f"--backup-to={tmp_path}")
    (member,) = written(cluster)
    wait_sender(member.data_dir, after=time.time())
    change(member, LOSE_PAGE)
    wait_until(lambda: read_member(member.data_dir).is_damaged, SECONDS_MAX, member.tail)
    member.stop()
    member.flags = (f"--backup-to={tmp_path}",)
    cluster.restart(member)
    assert first_read(member, KEY) == [b"right"]
    wait_until(lambda: not read_member(member.data_dir).is_damaged, SECONDS_MAX, member.tail)


@needs_root
def test_kubeadms_startup_probe_does_not_end_a_long_check(form, tmp_path):
    cluster = form(3)
    *_, member = written(cluster)
    member.stop()
    record_damage(member)
    (pki := tmp_path / "etcd").mkdir()
    peer = Authority(pki).issue("peer")
    peer.cert_file.rename(pki / "peer.crt")
    member.flags = (f"--peer-cert-file={pki / 'peer.crt'}", f"--peer-key-file={peer.key_file}")
    member.launcher = IN_POD
    start_slow_check(cluster, member)
    wait_held(member)
    assert member.page("/readyz")[0] == 200
    end_check(member)
    assert first_read(member, KEY) == [b"right"]
