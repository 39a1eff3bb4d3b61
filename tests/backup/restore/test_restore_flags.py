"""The commands that `kvshim restore` prints fit how the cluster ran."""

import os
import time

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.text import utc
from kvshim.cli.data import restore
from kvshim.cli.terminal import TERMINAL
from kvshim.config.joiner_flags import shared_flags
from kvshim.config.url import parse_url
from kvshim.machine.facts import service_settings, service_state
from kvshim.machine.restore import restore_flags
from kvshim.machine.services import service
from kvshim.pb.kvshim.member_pb2 import BackupRetention, Member
from kvshim.pki.files import Pki
from kvshim.recovery.offline.restored_member import OldCluster
from tests.backup.old_clusters import backups_of, commands, start_flags
from tests.config.helpers import config_of
from tests.config.kubeadm_flags import V1_37
from tests.support.backups import BEGIN_MS
from tests.support.messages import pattern, says, wording

SETTINGS = [
    *("--quota-backend-bytes=8000000000", "--auto-compaction-retention=3600s"),
    *("--backup-copy-interval=6h", "--client-tls=true"),
    "--listen-client-urls=https://0.0.0.0:2379",
]
ADVERTISED = "--advertise-client-urls=https://10.0.0.2:2379"


def member(number, *, scheme="https", **more):
    return Member(
        id=number,
        name=f"node-{number}",
        peer_urls=[f"https://10.0.0.{number}:2380"],
        client_urls=[f"{scheme}://10.0.0.{number}:2379"],
        **more,
    )


@pytest.fixture
def restoring(tmp_path, capsys):
    """Restores the backup of these members into `data`, and returns the output."""

    def run(members, *arguments, **when):
        source = backups_of(tmp_path, *members, **when)
        assert restore.run([f"--from={source}", f"--data-dir={tmp_path / 'data'}", *arguments]) == 0
        return capsys.readouterr().out

    return run


@pytest.fixture
def variables_of_service(tmp_path, monkeypatch):
    """The variables of a service whose data directory is `data`."""
    variables = {"ETCD_DATA_DIR": str(tmp_path / "data")}
    monkeypatch.setattr(service_settings, "service_variables", variables.copy)
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    monkeypatch.setattr(service_settings, "is_installed", lambda: True)
    return variables


def test_restore_prints_the_given_flags_in_every_command(restoring):
    given = [*SETTINGS, "--backup-keep=2160h", "--backup-to=/mnt/other"]
    printed = restoring([member(1), member(2)], "--address=10.0.0.2", "--", *given, ADVERTISED)
    joins = commands(printed, "kvshim join")
    assert len(joins) == 2
    for command in (start_flags(printed), *joins):
        assert set(given) <= set(command)
    assert says(printed, wording("restored_node.new_ca"))
    assert commands(printed, "kvshim certs client")


def test_restore_prints_the_flags_that_the_backup_records(restoring):
    recorded = shared_flags(config_of([*SETTINGS, ADVERTISED, "--backup-to=/mnt/nas"]))
    kept = BackupRetention(keep_ms=2160 * 3_600_000)
    members = [member(n, shared_flags=recorded, retention=kept, managed=n > 1) for n in (1, 2, 3)]
    printed = restoring(members, "--address=10.0.0.2")
    for command in (start_flags(printed), *commands(printed, "kvshim join")):
        assert {*SETTINGS, "--backup-keep=2160h"} <= set(command)
    assert {ADVERTISED, "--name=node-2"} <= set(start_flags(printed))
    assert not says(printed, wording("restored_node.flags_unknown"))
    assert not says(printed, wording("restored_node.clients_moved"))
    assert not says(printed, wording("restored_node.may_use_old_flags"))


def test_given_flags_win_over_recorded_ones(restoring):
    recorded = ["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"]
    old = member(1, shared_flags=[*recorded, "--quota-backend-bytes=1", "--log-outputs=/etc/x"])
    given = ["--auto-compaction-retention=5m", "--quota-backend-bytes=2"]
    flags = start_flags(restoring([old], "--address=10.0.0.1", "--", *given))
    assert [flag for flag in flags if flag.startswith(("--auto", "--quota", "--log"))] == given


def test_backup_without_recorded_flags_is_restored_by_its_member_list(restoring):
    printed = restoring([member(1), member(2)], "--address=10.0.0.2")
    config = config_of(start_flags(printed))
    assert (config.name, config.client_tls.uses_cluster_ca) == ("node-2", True)
    assert ADVERTISED in start_flags(printed)
    assert says(printed, wording("restored_node.flags_unknown"))
    assert says(printed, wording("restored_node.may_keep_certificates"))
    assert says(printed, wording("restored_node.may_use_old_flags"))


def test_restore_on_another_machine_names_the_old_client_urls(restoring):
    printed = restoring([member(1, scheme="http")], "--address=10.0.0.9")
    assert "--listen-client-urls=http://10.0.0.9:2379,http://127.0.0.1:2379" in start_flags(printed)
    before, served = "http://10.0.0.1:2379", "http://10.0.0.9:2379"
    assert says(printed, wording("restored_node.clients_moved", before=before, served=served))


def test_store_above_the_default_quota_gets_a_quota():
    flags = restore_flags.NodeFlags.of([])
    old, address = OldCluster(bytes_in_use=3 << 30), parse_url("https://10.0.0.1:2380")
    assert (
        restore_flags.with_old_settings(TERMINAL, flags, old, address).config.quota_backend_bytes
        > 3 << 30
    )


def test_restore_with_peer_certificates_makes_no_ca(restoring, tmp_path):
    given = [flag for flag in V1_37 if not flag.startswith("--data-dir")]
    both = "--initial-cluster=cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380"
    printed = restoring([member(1), member(2)], "--", *given, both)
    assert not Pki.of(tmp_path / "data").exists()
    assert set(given) <= set(start_flags(printed))
    assert says(printed, wording("restored_node.begins_alone"))
    assert commands(printed, "etcdctl member add")
    assert not commands(printed, "kvshim join")


def test_restore_takes_the_peer_port_from_the_listen_flag(restoring):
    printed = restoring([member(1), member(2)], "--", "--listen-peer-urls=https://10.0.0.1:3380")
    assert commands(printed, "kvshim join 10.0.0.1:3380#")


@pytest.mark.parametrize(("option", "warns"), [("--address=10.0.0.1", True), ("--rehearse", False)])
def test_only_a_real_restore_advises_stopping_the_old_cluster(restoring, option, warns):
    printed = restoring([member(1)], option, time_ms=int(time.time() * 1000))
    assert bool(says(printed, wording("restore.old_cluster_alive"))) is warns


def test_restore_reads_the_environment(restoring, monkeypatch):
    monkeypatch.setenv("ETCD_QUOTA_BACKEND_BYTES", "8000000000")
    assert "--quota-backend-bytes=8000000000" in start_flags(restoring([], "--address=10.0.0.1"))


def test_restore_for_the_service_keeps_its_settings(restoring, variables_of_service):
    variables_of_service["ETCD_INITIAL_ADVERTISE_PEER_URLS"] = "https://10.0.0.2:12380"
    variables_of_service["ETCD_QUOTA_BACKEND_BYTES"] = "8000000000"
    printed = restoring([member(1), member(2)])
    [install] = commands(printed, "kvshim install-service")
    join, _ = commands(printed, "kvshim join 10.0.0.2:12380#")
    assert "--quota-backend-bytes=8000000000" in {*install} & {*join}
    assert "--install-service" in join


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_restored_files_belong_to_the_owner_of_the_directory(restoring, tmp_path):
    (tmp_path / "data").mkdir()
    os.chown(tmp_path / "data", 4321, 4321)
    restoring([member(1)], "--address=10.0.0.1")
    assert {path.stat().st_uid for path in (tmp_path / "data").rglob("*")} == {4321}


def test_rehearsal_takes_nothing_of_the_real_node(restoring, monkeypatch):
    monkeypatch.setenv("ETCD_LISTEN_METRICS_URLS", "http://127.0.0.1:2381")
    old = member(1, shared_flags=SETTINGS, retention=BackupRetention(keep_ms=1000))
    printed = restoring([old], "--rehearse", "--", "--backup-to=/mnt/nas")
    config = config_of(start_flags(printed))
    assert "--backup" not in printed
    assert says(printed, wording("rehearsal.backup_flags_dropped"))
    [url] = config.listen_client_urls
    assert (url.is_local, url.tls, url.port != 2379) == (True, True, True)
    assert (config.listen_metrics_urls, config.quota_backend_bytes) == ((), 8_000_000_000)
    assert not commands(printed, "kvshim join")


def test_rehearsal_is_refused_in_the_directory_of_the_service(restoring, variables_of_service):
    with pytest.raises(KvshimError, match=pattern(wording("rehearsal.in_service_directory"))):
        restoring([member(1)], "--rehearse")


def test_install_service_does_not_replace_the_node_by_a_rehearsal(restoring, tmp_path, monkeypatch):
    restoring([member(1)], "--rehearse")
    monkeypatch.setattr(service_settings, "is_installed", lambda: True)
    monkeypatch.setattr(service, "_HIDDEN", ())
    with pytest.raises(KvshimError, match=pattern(wording("rehearsal.not_as_service"))):
        service._check_data_dir(tmp_path / "data")


@pytest.mark.parametrize("joined", [False, True])
def test_restore_under_kubeadm_prints_no_join_commands(joined, restoring, tmp_path, monkeypatch):
    """Unless the old members came by `kvshim join`: then kubeadm's files are left from before."""
    monkeypatch.setattr("kvshim.advice.detection.KUBEADM_CA", tmp_path / "ca.crt")
    (tmp_path / "ca.crt").touch()
    printed = restoring([member(1), member(2, managed=joined)], "--address=10.0.0.2")
    assert bool(commands(printed, "kvshim join")) is joined
    assert says(printed, wording("restored_node.kubeadm_steps")) is not joined


def test_single_node_is_told_nothing_about_other_members(restoring):
    printed = restoring([member(1, managed=True)], "--address=10.0.0.1")
    assert "--name=node-1" in start_flags(printed)
    assert not commands(printed, "kvshim join")
    assert not says(printed, wording("restore.stop_old_members"))


def test_restore_of_an_earlier_moment_allows_for_members_that_joined_later(restoring):
    moment = utc(BEGIN_MS / 1000 + 1)
    printed = restoring([member(1, managed=True)], "--address=10.0.0.1", f"--at={moment}")
    assert says(printed.partition("Start the node")[0], wording("restore.stop_later_members"))


def test_old_members_are_stopped_before_the_restored_one_starts(restoring):
    printed = restoring([member(1), member(2)], "--address=10.0.0.1")
    assert printed.index(wording("restore.stop_old_members")) < printed.index("start the node")


def test_node_that_starts_at_once_keeps_its_name(restoring, monkeypatch):
    monkeypatch.setattr(restore, "_start", lambda _node: 0)
    assert "--name=node-1" in start_flags(restoring([member(1)], "--address=10.0.0.1", "--start"))


TUNING = [
    *("--backend-batch-interval=5m", "--heartbeat-interval=500", "--election-timeout=5000"),
    *("--max-request-bytes=4194304", "--self-repair=false"),
]


def test_restore_keeps_the_tuning_of_the_old_cluster(restoring):
    old = member(1, shared_flags=shared_flags(config_of(TUNING)))
    printed = restoring([old, member(2)], "--address=10.0.0.1")
    for command in (start_flags(printed), commands(printed, "kvshim join")[0]):
        assert set(TUNING) <= set(command)


def test_restore_names_a_recorded_flag_that_contradicts_a_given_one(restoring):
    old = member(1, shared_flags=[*TUNING, "--of-a-later-version=1"])
    printed = restoring([old], "--address=10.0.0.1", "--", "--election-timeout=1000")
    config = config_of(start_flags(printed))
    assert (config.heartbeat_ms, config.election_ms, config.self_repair) == (100, 1000, False)
    assert says(printed, wording("restored_node.flag_left_out", name="heartbeat-interval"))
