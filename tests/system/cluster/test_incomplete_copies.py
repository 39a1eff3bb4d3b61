"""A copy that may lack acknowledged writes says so, and its advice leads to one that has all."""

import json
import shlex
import shutil

from kvshim.logs import LogEvent
from kvshim.serving.transport.client.grpcio_client import Credentials, EtcdSource
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import says, wording
from tests.support.terminal import commands_in, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import error_of, run
from tests.system.cluster.member_changes import recover

WRITES = {b"/w/%d" % number: b"acknowledged" for number in range(20)}
MAY_LACK = wording("copy.may_lack")


def crash_after_writes(cluster):
    """Returns the leader. Its store has the members, but only its log has the writes."""
    leader = cluster.wait_leader()
    run("du", f"--data-dir={leader.data_dir}")  # commits the store
    with client(leader.target) as etcd:
        for key, value in WRITES.items():
            etcd.put(key, value)
    for member in (leader, *cluster.followers()):
        member.kill()
    return leader


def save_snapshot(member, path):
    with EtcdSource.connected(member.client_url, Credentials()) as source:
        list(source.save_snapshot(path))


def status_warns(member):
    status = "status", f"--data-dir={member.data_dir}"
    warns = bool(says(run(*status, code=None).stdout, wording("status.snapshot_may_lack")))
    shown = json.loads(run(*status, "-o", "json", code=None).stdout)
    assert shown["last_backup"]["may_lack_writes"] is warns
    return warns


def test_copies_of_a_lone_survivor_warn_until_it_is_recovered(form, tmp_path):
    cluster = form(3, "--backend-batch-interval=5m")
    survivor = crash_after_writes(cluster)
    here, (store,) = f"--data-dir={survivor.data_dir}", survivor.data_dir.glob("kv-*.db")
    refusal = error_of("export", f"{tmp_path}/refused.db", here)
    cluster.restart(survivor)
    wait_until(survivor.status, 60, cluster.log_tails)
    survivor.stop()

    warning = run("export", f"{tmp_path}/short.db", here).stdout
    assert try_import(tmp_path / "short", tmp_path / "short.db").keys is None
    assert try_import(tmp_path / "short", tmp_path / "short.db", ACCEPT).keys not in (None, WRITES)
    assert says(warning, MAY_LACK)
    assert try_import(tmp_path / "strict", store).keys is None
    assert says(run("du", here).stderr, wording("copy.log_is_longer"))

    assert commands_in(refusal) == commands_in(warning)
    compared = run(*shlex.split(commands_in(warning)[-1])[1:]).stdout
    assert "recover --from-this-node" in compared
    assert recover(survivor.data_dir, "--yes").returncode == 0
    assert not says(run("export", f"{tmp_path}/whole.db", here).stdout, MAY_LACK)
    assert try_import(tmp_path / "whole", tmp_path / "whole.db").keys == WRITES


def test_snapshot_without_a_quorum_is_served_with_a_mark(form, tmp_path):
    cluster = form(3, "--backend-batch-interval=5m")
    survivor = crash_after_writes(cluster)
    cluster.restart(survivor)
    wait_until(survivor.status, 60, cluster.log_tails)
    save_snapshot(survivor, tmp_path / "short.db")
    assert status_warns(survivor)
    refused = try_import(tmp_path / "short", tmp_path / "short.db")
    assert refused.keys is None
    assert says(refused.stderr, wording("import.snapshot_unconfirmed"))
    assert try_import(tmp_path / "short", tmp_path / "short.db", ACCEPT).keys not in (None, WRITES)

    cluster.restart(next(each for each in cluster.members if each is not survivor))
    cluster.wait_leader()
    save_snapshot(survivor, tmp_path / "whole.db")
    assert not status_warns(survivor)
    assert try_import(tmp_path / "whole", tmp_path / "whole.db").keys == WRITES
    assert survivor.log.read_text().count(LogEvent.SNAPSHOT_UNCONFIRMED) == 1
    (store,) = survivor.data_dir.glob("kv-*.db")
    assert not says(run("du", f"--from={store}").stderr, MAY_LACK)
    assert try_import(tmp_path / "live", store).keys == WRITES


def test_store_warns_without_its_log_and_not_after_a_clean_stop(form, tmp_path):
    cluster = form(1, "--backend-batch-interval=5m")
    node = crash_after_writes(cluster)
    for file in node.data_dir.glob("kv-1.db*"):
        shutil.copy(file, tmp_path)
    alone, store = tmp_path / "kv-1.db", node.data_dir / "kv-1.db"
    for command in (["du"], ["restore", f"--data-dir={tmp_path}/short", ACCEPT]):
        warning = run(*command, f"--from={alone}").stderr
        assert says(warning, wording("copy.without_log"))
        assert len(steps := steps_in(warning)) == 2
    (note,) = json.loads(run("du", f"--from={alone}", "-o", "json").stdout)["kept"]["notes"]
    assert all(step.line in note for step in steps)
    assert steps_in(run("show", "/absent", f"--from={alone}", code=None).stderr) == steps
    dry_run = "restore", f"--from={alone}", f"--data-dir={tmp_path}/short", "--replace", "--dry-run"
    assert steps_in(run(*dry_run).stdout) == steps
    refused = try_import(tmp_path / "strict", alone)
    assert (refused.keys, steps_in(refused.stderr)) == (None, steps)
    accepted = try_import(tmp_path / "accepted", alone, "--accept-lost-entries")
    assert accepted.keys not in (None, WRITES)
    assert says(accepted.stderr, MAY_LACK)
    assert steps_in(accepted.stderr) == steps
    assert says(run("du", f"--from={store}").stderr, wording("inspect.crashed"))

    cluster.restart(node)
    cluster.wait_leader()
    node.stop()
    for command in (["du"], ["restore", f"--data-dir={tmp_path}/restored"]):
        assert not says(run(*command, f"--from={store}").stderr, MAY_LACK)
    assert try_import(tmp_path / "whole", store).keys == WRITES
