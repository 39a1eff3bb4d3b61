"""Real nodes send to a server on loopback."""

import json
import re
import socket
import ssl
import subprocess

import pytest

from kvshim.base.advice import last_error
from kvshim.logs import LogEvent
from kvshim.store.backend.repairs import Part, begin_repair, end_repair
from tests.support.certs import write_self_signed
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.messages import says, wording
from tests.support.postgres import find_programs
from tests.support.program import KVSHIM
from tests.support.receiver import SECRET, Receiver
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster

pytestmark = pytest.mark.long
nightly = pytest.mark.nightly(part="clusters")


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert SECRET not in done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done


def codes(node):
    status = run(KVSHIM, "status", "-o", "json", f"--data-dir={node.data_dir}")
    return {cause["code"] for cause in json.loads(status.stdout)["causes"]}


def note_repair(node, action):
    begin_repair(node.data_dir, Part.STORE, "bad page")
    end_repair(node.data_dir, Part.STORE, action)


def test_cluster_tells_of_a_member_without_the_file_and_of_lost_quorum(receiver, tmp_path):
    with Cluster(3, tmp_path) as cluster:
        a, b, c = cluster.members
        c.name = "carrot"
        a.flags = b.flags = receiver.flags("3s")
        cluster.start()
        note_repair(c, "copy-1")
        (repair,) = wait_until(receiver.repairs, 60)
        assert all(each in repair.body for each in ("carrot", "copy-1"))
        ledger = a.data_dir / "notified.json"
        wait_until(lambda: "repair/" in ledger.read_text(), 60, ignoring=FileNotFoundError)
        b.stop()
        c.stop()
        receiver.wait("problem", "kvshim recover")
        cluster.start_all()
        receiver.wait("resolved", "quorum")
        assert len(receiver.repairs()) == 1
        assert SECRET not in a.log.read_text() + b.log.read_text() + str(receiver.messages)


def test_refused_start_is_sent_once_and_ends_when_the_node_serves(receiver, tmp_path):
    node = Datastore(Kind.KVSHIM, tmp_path, receiver.flags("1s"))
    (node.data_dir / "member").mkdir(parents=True)
    refusals = [run(*node.command()) for _ in range(2)]
    [message] = receiver.messages
    assert says(message.title, wording("notify.refuses", name=node.name))
    finding, steps = last_error(refusals[0].stderr.splitlines())
    assert steps
    assert all(text in message.body for text in (finding, *(step.text for step in steps)))
    assert [each.returncode for each in refusals] == [1, 1]
    (node.data_dir / "member").rmdir()
    assert not list(node.data_dir.iterdir())
    with node:
        receiver.wait("resolved", wording("notify.refuses", name=node.name))


def test_refused_settings_are_sent(receiver, tmp_path):
    node = Datastore(Kind.KVSHIM, tmp_path, [*receiver.flags(), "--voters=2"])
    assert run(*node.command()).returncode
    assert receiver.of("problem", "--voters")
    assert not node.data_dir.exists()


def test_member_that_waits_at_its_start_sends_for_itself(receiver, tmp_path):
    with Cluster(3, tmp_path, *receiver.flags("1s")) as cluster:
        cluster.restart(cluster.members[0])
        assert says(receiver.wait("problem").body, wording("notify.starting", name="a"))
        cluster.members[0].stop()


@pytest.mark.parametrize("kind", [Kind.KVSHIM, pytest.param(Kind.FRONT_END, marks=nightly)])
def test_broken_files_are_a_warning_until_they_are_corrected(receiver, tmp_path, kind):
    if kind is Kind.FRONT_END and find_programs() is None:
        pytest.skip("needs PostgreSQL")
    flags = [*receiver.flags("1h"), f"--heartbeat-url-file={receiver.heartbeat_file}"]
    receiver.notify_file.unlink()
    warnings = {"notify-failed", "heartbeat-failed"}
    receiver.status = 404
    with Datastore(kind, tmp_path, flags) as node:
        test = (KVSHIM, "notify", "test", f"--data-dir={node.data_dir}")
        wait_until(lambda: node.log.read_text().count(LogEvent.NOTIFY_FAILED) > 1, 90, node.tail)
        assert warnings <= codes(node)
        assert run(*test).returncode == 1
        receiver.notify_file.write_text(receiver.url)
        receiver.status = 200
        assert run(*test).returncode == 0
        assert receiver.of("test")
        assert receiver.heartbeats
        wait_until(lambda: not warnings & codes(node), 60, every=1)
    assert SECRET not in node.log.read_text()


def https_receiver(directory):
    server, tls = Receiver(directory), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*write_self_signed(directory, directory.name))
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    return server


def test_manuals_private_ca_is_trusted_beside_the_systems(receiver, tmp_path, monkeypatch):
    section = (REPOSITORY / "docs/status.md").read_text().partition("## A private CA")[2]
    section = section.replace("/etc/ssl/certs/ca-certificates.crt", "public/self.crt")
    section = section.replace("my-ca.crt", "private/self.crt").replace("/etc/kvshim", str(tmp_path))
    commands = re.findall(r"```sh(.*?)```", section, re.DOTALL)[0]
    variable, value = re.findall(r"Set `(\w+)=(.*?)`", section)[0]
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)
    monkeypatch.setenv(variable, value)
    beat = f"--heartbeat-url-file={receiver.heartbeat_file}"
    with https_receiver(tmp_path / "public") as a, https_receiver(tmp_path / "private") as b:
        subprocess.run(["sh", "-ec", commands], cwd=tmp_path, check=True)
        receiver.notify_file.write_text(f"{a.url}\n{b.url}".replace("json", "jsons"))
        receiver.heartbeat_file.write_text(f"https://{a.address}/\nhttps://{b.address}/")
        with Datastore(Kind.KVSHIM, tmp_path, [*receiver.flags("1h"), beat]) as node:
            monkeypatch.delenv(variable)  # only the node has it
            done = run(KVSHIM, "notify", "test", f"--data-dir={node.data_dir}")
            assert done.returncode == 0, done.stderr
        assert wording("notify.untrusted") in run(KVSHIM, "notify", "test", beat).stderr
    assert all(server.of("test") and server.heartbeats for server in (a, b))


@nightly
def test_node_without_the_flags_says_that_notifications_are_off(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path) as node:
        done = run(KVSHIM, "notify", "test", f"--data-dir={node.data_dir}")
    assert says(done.stderr, wording("notify.off"))


@nightly
def test_rolling_restart_sends_nothing_and_a_dead_leader_is_sent_once(receiver, tmp_path):
    with Cluster(3, tmp_path, *receiver.flags("20s")) as cluster:
        cluster.start()
        for member in cluster.members:
            member.stop()
            cluster.restart(member)
            cluster.wait_leader()
        assert not receiver.messages
        cluster.wait_leader().kill()
        receiver.wait("problem")
        cluster.start_all()
        receiver.wait("resolved")
        assert [each.event for each in receiver.messages] == ["problem", "resolved"]


@nightly
def test_server_that_hangs_changes_no_refusal(receiver, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        receiver.notify_file.write_text(f"json://127.0.0.1:{port}/?rto=100")
        done = run(*Datastore(Kind.KVSHIM, tmp_path, receiver.flags(), client_port=port).command())
    assert LogEvent.NOTIFY_FAILED in done.stderr
    assert str(port) in done.stderr.splitlines()[-1]


@nightly
@pytest.mark.skipif(find_programs() is None, reason="needs PostgreSQL")
def test_front_ends_send_a_problem_once(receiver, tmp_path):
    flags, broken = receiver.flags("5s"), f"--heartbeat-url-file={receiver.heartbeat_file}"
    receiver.heartbeat_file.write_text("")
    with (
        Datastore(Kind.FRONT_END, tmp_path / "a", flags, "a") as a,
        Datastore(Kind.FRONT_END, tmp_path / "b", [*flags, broken], "b", database=a.database),
    ):
        receiver.wait("problem", "heartbeat.url")
        receiver.heartbeat_file.write_text(f"http://{receiver.address}/")
        receiver.wait("resolved", "heartbeat.url")
    assert len(receiver.of("problem", "heartbeat.url")) == 1
