"""A node whose backups prove its data outdated waits. One that they do not, serves."""

import os
import shutil
import socket
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.authority import Authority
from tests.support.clocks import ClockedNode
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, previous_version
from tests.support.program import KVSHIM
from tests.support.receiver import Receiver
from tests.support.terminal import command_in, paste, paste_all, restore_in
from tests.system.cluster.backup_checks import SECONDS_MAX, kvshim, listed, restore, wait_sender
from tests.system.cluster.clients import put
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.cluster.outdated import first_read, reboot, serve_anyway, wait_advice
from tests.system.deploy.kubeadm_pod import IN_POD

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

KEY = b"password"


@pytest.fixture
def nas(tmp_path):
    (tmp_path / "the nas").mkdir()
    return tmp_path / "the nas"


@pytest.fixture
def make(tmp_path, nas, stack):
    def make(name, *flags, kind=Node, has_peer_port=True):
        node = kind(tmp_path, name, f"--backup-to={nas}", "--backup-send-interval=1s", *flags)
        if has_peer_port:
            node.flags += (f"--listen-peer-urls=http://127.0.0.1:{node.peer}",)
        stack.callback(lambda: node.running and node.kill())
        return node

    return make


@pytest.fixture
def node(make):
    """It runs, and has backed up the value `old`."""
    return started(make("one", kind=ClockedNode), b"old")


def started(node, value=None, **options):
    node.start(**options)
    first_read(node, KEY)
    if value:
        write(node, value)
    return node


def write(node, value, clock=0):
    revision = put(node.target, KEY, value)
    wait_sender(node.data, after=time.time() + clock)
    return revision


def image_of(node, name="image"):
    """A stopped node's files, or those that a running one would leave at a power cut."""
    if node.running:
        node.pause()
    image = shutil.copytree(node.data, node.data.with_name(name), ignore=lambda *_: ["admin.sock"])
    if node.running:
        node.resume()
    return image


def put_back(node, image):
    shutil.rmtree(node.data)
    image.rename(node.data)


def roll_back(node):
    """Stop it on the image of a clean stop. Returns the revision that only the backups have."""
    node.stop_cleanly(SECONDS_MAX)
    image = image_of(node)
    lost = write(started(node), b"new")
    node.stop_cleanly(SECONDS_MAX)
    put_back(node, image)
    return lost


def lose_disk(node):
    node.stop_cleanly(SECONDS_MAX)
    shutil.rmtree(node.data)


def files_in(folder: Path):
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*") if path.is_file()}


def away(nas):
    """As an unmounted share. Returns where the backups are."""
    moved = nas.rename(nas.with_name("away"))
    nas.mkdir()
    return moved


# -- without data


@pytest.mark.ci
def test_empty_disk_waits_beside_its_backups_until_they_are_restored(node, nas):
    lose_disk(node)
    before = files_in(nas)
    node.start()
    assert says(wait_advice(node), wording("outdated.empty", url=nas))
    assert listed(nas)[0]["cluster"] in kvshim("backup", "list", f"--data-dir={node.data}")

    node.kill()
    moved = away(nas)
    node.start()
    advice = wait_advice(node)
    assert says(advice, wording("outdated.backups_gone", url=nas))
    node.stop_cleanly(SECONDS_MAX)
    moved.rename(nas)
    assert files_in(nas) == before

    paste_all(*restore_in(advice))
    node.start()
    assert first_read(node, KEY) == [b"old"]


def test_empty_disk_begins_a_cluster_after_one_command(node, nas):
    lose_disk(node)
    node.start()
    serve_anyway(node)
    assert first_read(node, KEY) == []
    wait_sender(node.data)
    node.stop_cleanly(SECONDS_MAX)
    assert first_read(started(node), KEY) == []
    assert len(listed(nas)) == 2


def test_empty_disk_serves_if_told_to_begin_a_cluster_or_if_the_backups_are_dismissed(node, make):
    lose_disk(node)
    node.flags += ("--initial-cluster-state=new",)
    assert first_read(started(node), KEY) == []
    wait_sender(node.data)
    kvshim("backup", "dismiss", f"--data-dir={node.data}")
    node.stop_cleanly(SECONDS_MAX)
    second = make("two")
    second.start()
    assert len(restore_in(advice := wait_advice(second))) == 2
    assert advice.count("--replace --dry-run") == 1, "only the backups that nobody has dismissed"


def test_empty_disk_serves_with_another_destination(node, tmp_path):
    lose_disk(node)
    node.start()
    wait_advice(node)
    node.stop_cleanly(SECONDS_MAX)
    (tmp_path / "other").mkdir()
    node.flags += (f"--backup-to={tmp_path / 'other'}",)
    assert first_read(started(node), KEY) == []


@pytest.mark.alone
def test_destination_that_hangs_delays_a_first_start_by_five_seconds(make, monkeypatch):
    node = make("one", "--backup-to=s3://bucket/path")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{silent.getsockname()[1]}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "dummy")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "dummy")
        monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
        began = time.monotonic()
        started(node)
        assert time.monotonic() - began < 9


def founders(make):
    nodes = [make(name) for name in ("one", "two", "three")]
    urls = [f"http://127.0.0.1:{node.peer}" for node in nodes]
    listed = ",".join(f"{node.name}={url}" for node, url in zip(nodes, urls, strict=True))
    for node, url in zip(nodes, urls, strict=True):
        node.flags += (f"--initial-advertise-peer-urls={url}", f"--initial-cluster={listed}")
    return nodes


def test_founders_start_apart_and_later_wait_on_empty_disks(make):
    *early, late = nodes = founders(make)
    for node in early:
        node.start()
        wait_on_nodes(lambda n=node: LogEvent.WAITING_FOR_MEMBERS in n.log.read_text(), node.tail)
    started(late, b"old")

    lose_disk(late)
    late.start()
    assert late.wait_exit(SECONDS_MAX) == 1
    assert "etcdctl member add" in late.log.read_text(), "its cluster runs, so no restore"

    for node in early:
        lose_disk(node)
    shutil.rmtree(late.data)
    for node in nodes:
        node.start()
    for node in nodes:
        serve_anyway(node)
    assert first_read(late, KEY) == []


@needs_root
@pytest.mark.parametrize("ca", ["new", "old"])
def test_kubeadm_init_after_a_reset_begins_a_cluster_but_an_unmounted_disk_waits(
    node, tmp_path, ca
):
    lose_disk(node)
    backdated = datetime.now(UTC) - timedelta(minutes=5 if ca == "new" else 10, seconds=-2)
    (pki := tmp_path / "pki/etcd").mkdir(parents=True)
    authority = Authority(pki, since=backdated)
    peer = authority.issue("peer")
    peer.cert_file.rename(pki / "peer.crt")
    node.launcher = IN_POD
    flags = (f"--peer-cert-file={pki / 'peer.crt'}", f"--peer-key-file={peer.key_file}")
    urls = (f"--listen-peer-urls={node.peer_url}", f"--initial-advertise-peer-urls={node.peer_url}")
    node.flags += (*flags, *urls, f"--peer-trusted-ca-file={authority.ca_file}")
    node.spawn(node.command_line(KVSHIM, node.usual_flags()))
    if ca == "old":
        serve_anyway(node)
    assert first_read(node, KEY) == []


# -- a sole voter


@pytest.mark.ci
def test_old_image_waits_and_notifies_until_one_command(node, nas, tmp_path, stack):
    lost, receiver = roll_back(node), stack.enter_context(Receiver(tmp_path / "urls"))
    before = files_in(nas)
    node.flags += (*receiver.flags(),)
    node.start()
    assert says(wait_advice(node), wording("outdated.later_writes", url=nas))
    assert "kvshim serve-anyway" in receiver.wait("problem").body

    node.stop_cleanly(SECONDS_MAX)
    moved = away(nas)
    node.start()
    command = command_in(wait_advice(node), "serve-anyway")
    moved.rename(nas)
    assert paste(command, answer="no", check=False).returncode == 1
    assert files_in(nas) == before

    serve_anyway(node)
    assert first_read(node, KEY) == [b"old"]
    assert put(node.target, KEY, b"third") > lost
    assert says(paste(command, check=False).stderr, wording("outdated.not_waiting"))


def test_old_image_gets_its_writes_back_by_the_advice(node):
    roll_back(node)
    node.start()
    advice = wait_advice(node)
    node.stop_cleanly(SECONDS_MAX)
    paste_all(*restore_in(advice))
    assert first_read(started(node), KEY) == [b"new"]


def test_advice_of_recover_for_the_data_of_a_waiting_node_ends_the_wait(node):
    roll_back(node)
    node.start()
    wait_advice(node)
    node.stop_cleanly(SECONDS_MAX)
    advised = command_in(kvshim("recover", f"--data-dir={node.data}"), "--accept-data-loss")
    paste(command_in(paste(advised, check=False).stderr, "serve-anyway"))
    assert first_read(started(node), KEY) == [b"old"]


def test_wait_of_a_stopped_node_ends_and_does_not_return_before_its_first_backup(node, nas):
    roll_back(node)
    node.start()
    command = command_in(wait_advice(node), "serve-anyway")
    node.stop_cleanly(SECONDS_MAX)
    assert says(paste(command).stdout, wording("outdated.next_start"))
    moved = away(nas)
    started(node).stop_cleanly(SECONDS_MAX)
    moved.rename(nas)
    assert first_read(started(node), KEY) == [b"old"]


def test_previous_release_starts_on_the_directory_of_a_waiting_node(node, tmp_path):
    roll_back(node)
    node.start()
    wait_advice(node)
    node.stop_cleanly(SECONDS_MAX)
    started(node, version=previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE]))


def test_upgrade_beside_two_histories_serves(node, tmp_path):
    roll_back(node)
    started(node, b"third", version=previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE]))
    assert node.codes() == ["backup-shared"]
    node.stop_cleanly(SECONDS_MAX)
    assert first_read(started(node), KEY) == [b"third"]


@pytest.mark.parametrize("minutes", [pytest.param(15, marks=pytest.mark.ci), 65])
def test_failover_to_a_replica_needs_a_person_only_after_an_hour(node, minutes):
    replica = image_of(node)
    write(node, b"lost")
    node.shift_clock(60 * minutes)
    lost = write(node, b"new", 60 * minutes)
    node.kill()
    put_back(node, replica)
    reboot(node.data)
    with socket.create_server(("127.0.0.1", node.client)):  # its address is not there yet
        node.start()
        assert node.wait_exit(SECONDS_MAX) == 1
    node.start()
    if minutes > 60:
        serve_anyway(node)
    assert first_read(node, KEY) == [b"old"]
    assert put(node.target, KEY, b"third") > lost


def test_short_loss_does_not_excuse_a_later_long_one_from_the_same_image(node):
    first, second = image_of(node, "first"), image_of(node, "second")
    write(node, b"lost")
    node.kill()
    put_back(node, first)
    reboot(node.data)
    started(node, b"new")
    node.shift_clock(3 * 3600)
    write(node, b"hours later", 3 * 3600)
    node.kill()
    put_back(node, second)
    reboot(node.data)
    node.start()
    assert says(wait_advice(node), wording("outdated.later_writes"))


@pytest.mark.parametrize("taken", ["stopped", "running", "running, in another boot"])
def test_clone_waits_and_its_original_restarts(node, make, nas, taken):
    """Nobody writes, so only the original's uploads show that it runs."""
    clone = make("clone")
    if taken == "stopped":
        node.stop_cleanly(SECONDS_MAX)
    image_of(node, "clone")
    if taken == "stopped":
        wait_sender(started(node).data, after=time.time())
    elif taken != "running":
        reboot(clone.data)
    clone.start()
    found = wording("outdated.copy", url=nas), wording("outdated.later_writes", url=nas)
    assert says(wait_advice(clone), *found[: 2 if taken == "stopped" else 1])

    serve_anyway(clone)
    first_read(clone, KEY)
    write(clone, b"the clone's")
    assert len(listed(nas)) == 2
    node.stop_cleanly(SECONDS_MAX)
    assert first_read(started(node), KEY) == [b"old"]


def test_old_image_waits_although_its_standby_has_a_later_term(make, nas):
    voter, standby = (make(name, has_peer_port=False) for name in ("voter", "standby"))
    join_all(started(voter, b"old"), [standby])
    voter.stop_cleanly(SECONDS_MAX)
    image = image_of(voter)
    for value in (b"new", b"newer", b"newest"):
        started(voter, value).stop_cleanly(SECONDS_MAX)
    put_back(voter, image)
    voter.start()
    assert says(wait_advice(voter), wording("outdated.later_writes", url=nas))


def test_voter_restarts_while_its_standby_sends(make):
    voter, standby = (make(name, has_peer_port=False) for name in ("voter", "standby"))
    join_all(started(voter, b"old"), [standby])
    voter.kill()
    reboot(voter.data)
    assert first_read(started(voter), KEY) == [b"old"]


# -- a restore


def test_restore_refuses_while_its_cluster_or_a_restored_one_sends(node, make, nas, tmp_path):
    said = restore(nas, tmp_path / "two", code=1)
    assert says(said, wording("outdated.restore_beside_sender", url=nas))
    assert not (tmp_path / "two").exists()
    restore(nas, tmp_path / "drill", "--rehearse")
    restore(nas, tmp_path / "copy", "--allow-running")

    node.stop_cleanly(SECONDS_MAX)
    restore(nas, tmp_path / "two")
    wait_sender(started(make("two", has_peer_port=False)).data)
    said = restore(nas, tmp_path / "three", code=1)
    assert says(said, wording("outdated.restore_beside_sender", url=nas))


def test_restore_beside_another_site_with_the_same_flags(make, nas, tmp_path):
    flags = ("--name=same", "--initial-cluster=same=http://localhost:2380")
    started(make("lost", *flags), b"old").stop_cleanly(SECONDS_MAX)
    (lost,) = listed(nas)
    started(make("other", *flags, "--initial-cluster-state=new"), b"another site's")
    labels = [each["cluster"] for each in listed(nas)]
    assert {label.partition("-")[0] for label in labels} == {lost["cluster"]}
    restore(nas, tmp_path / "new", f"--cluster={labels[0]}")
