"""A share hangs in each state of a node. Meanwhile, a guard looks for calls that could hang."""

import os
import signal
import ssl
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from kvshim.backup.work.priority import NICE
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.datadir import LOCK_NAME
from kvshim.store.backend.last_backup import COPY_NAME
from tests.support.authority import Authority
from tests.support.hung_share import needs_share
from tests.support.messages import says, wording
from tests.support.process import http_get
from tests.support.receiver import Receiver
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, join_all, run, wait_on_nodes

pytestmark = [pytest.mark.long, needs_share]

WATCH = Path(__file__).parents[2] / "support" / "outside_watch"


@pytest.fixture
def offenders(share, monkeypatch):
    monkeypatch.setenv("OUTSIDE_WATCH", str(share.path))
    monkeypatch.setenv("PYTHONPATH", str(WATCH), prepend=os.pathsep)
    (report := share.path.with_suffix(".offenders")).touch()
    return report


@pytest.fixture
def new_node(tmp_path, share, offenders):
    nodes = []

    def create(name, *flags):
        nodes.append(Node(tmp_path, name, f"--backup-to={share.path}", *flags))
        return nodes[-1]

    yield create
    share.resume()
    for node in nodes:
        node.kill()
    assert not offenders.read_text(), offenders.read_text()


def put(node):
    request = rpc_pb2.PutRequest(key=b"key", value=b"value")
    wait_on_nodes(lambda: node.ask("KV/Put", request, rpc_pb2.PutResponse), node.tail)


def wait_for(node, event):
    wait_until(lambda: event in node.log.read_text(), 60, node.tail)


def causes(node):
    return str(AdminClient(node.data / SOCKET_NAME).call_json("status", {})["causes"])


def back_up(node, code=0):
    return run("backup", "now", f"--data-dir={node.data}", code=code)


def key_flag(share):
    (share.server / "key").write_text("a passphrase that is long enough\n")
    return f"--backup-key-file={share.path / 'key'}"


@pytest.mark.parametrize(
    "offence",
    [
        "os.path.exists(share)",
        "asyncio.run(asyncio.to_thread(os.listdir, share))",
        "subprocess.run('true')",
    ],
)
def test_guard_finds_a_planted_offender(share, offenders, offence):
    serving = (
        "import asyncio, os, subprocess, sys; sys.setswitchinterval(5e-4); _, share = sys.argv"
    )
    subprocess.run([sys.executable, "-c", f"{serving}; {offence}", share.path], check=True)
    assert offenders.read_text()


def test_node_starts_and_exits_on_a_hung_share(share, new_node):
    node = new_node("one")
    share.hang()
    node.start()
    put(node)
    assert LogEvent.ROLLBACK_UNCHECKED in node.log.read_text()
    node.stop_cleanly(30)


def test_voters_lead_and_regain_their_quorum_on_a_hung_share(share, new_node):
    first, *others = (new_node(name) for name in ("one", "two", "three"))
    first.start()
    put(first)
    join_all(first, others)
    share.hang()
    put(first)

    for node in others:
        node.send_signal(signal.SIGSTOP)
    unchecked = wording("recover.unchecked")
    wait_on_nodes(lambda: says(causes(first), unchecked), first.tail)
    for node in others:
        node.send_signal(signal.SIGCONT)

    for node in (first, *others):
        put(node)


def test_node_with_a_file_open_on_a_hung_share_starts_children_and_stops(tmp_path, share, new_node):
    with Receiver(tmp_path) as receiver:
        node = new_node("one", f"--log-outputs=stderr,{share.path / 'log'}", *receiver.flags())
        node.start()
        wait_for(node, LogEvent.BACKUP_COPIED)
        share.hang()

        # Its children for certificates, notifications and backups work.
        assert node.join_line()
        run("notify", "test", f"--data-dir={node.data}")
        receiver.wait("test")
        share.mount_afresh()
        put(node)
        back_up(node)

    # The kernel keeps the stopped process, but its ports and its data directory are free.
    share.hang()
    put(node)
    node.send_signal(signal.SIGTERM)
    wait_for(node, LogEvent.STOPPED)
    wait_until(lambda: subprocess.call(["flock", "-n", node.data / LOCK_NAME, "true"]) == 0, 30)
    successor = new_node("one")
    successor.flags, successor.client, successor.metrics = (), node.client, node.metrics
    successor.start()
    put(successor)
    share.resume()
    assert node.wait_exit() == 0


def test_backup_that_hangs_ends_when_the_share_is_mounted_afresh(share, new_node):
    node = new_node("one")
    node.start()
    wait_for(node, LogEvent.BACKUP_COPIED)
    process = psutil.Process(node.pid)
    put(node)
    surveys = set()

    def is_copying():
        """The uploader starts after the copy, so any earlier child is a survey."""
        children = process.children()
        if (node.data / COPY_NAME).exists():
            return True
        surveys.update(children)
        return False

    def is_stuck(child):
        waits = [file.read_text() for file in Path(f"/proc/{child.pid}/task").glob("*/wchan")]
        return any("fuse" in wait or wait == "request_wait_answer" for wait in waits)

    def stuck_uploader():
        """A survey may have started just before it."""
        children = sorted(set(process.children()) - surveys, key=psutil.Process.create_time)
        return children and all(map(is_stuck, children)) and children[-1]

    with ThreadPoolExecutor() as threads:
        backup = threads.submit(back_up, node, 1)
        # An earlier hang would end the backup at its probe, before there is a child.
        wait_until(is_copying, 30, node.tail)
        share.hang()
        uploader = wait_until(stuck_uploader, 30, node.tail, ignoring=OSError)
        assert uploader.nice() == min(19, process.nice() + NICE)
        assert uploader.ionice() == (psutil.IOPRIO_CLASS_BE, 7)
        put(node)
        share.mount_afresh()
        assert says(backup.result().stderr, wording("backup_folder.hangs"))
    back_up(node)


@pytest.mark.parametrize(
    "hung", ["folder", pytest.param("key", marks=pytest.mark.nightly(part="clusters"))]
)
def test_repair_gives_up_on_a_hung_share_and_works_afterwards(share, new_node, hung):
    node = new_node("one", *([key_flag(share)] if hung == "key" else []))
    node.start()
    put(node)
    back_up(node)
    node.stop_cleanly(30)
    for file in node.data.glob("kv*.db"):
        file.write_bytes(b"damaged" * 1000)

    share.hang()
    node.start()
    assert node.wait_exit(45) != 0
    assert LogEvent.STORE_UNUSABLE in node.log.read_text()

    share.resume()
    node.start()
    wait_for(node, LogEvent.READY)
    request = rpc_pb2.RangeRequest(key=b"key")
    wait_on_nodes(lambda: node.ask("KV/Range", request, rpc_pb2.RangeResponse).count, node.tail)


def test_node_serves_while_its_certificates_keys_and_urls_hang(share, new_node):
    authority = Authority(share.server)
    own, crl = authority.issue("member"), authority.revoke()
    tls = ssl.create_default_context(cafile=authority.ca_file)
    tls.load_cert_chain(own.cert_file, own.key_file)
    node = new_node("one", key_flag(share))
    url, peer = f"https://127.0.0.1:{node.client}", f"https://127.0.0.1:{node.peer}"
    files = {"cert": own.cert_file, "key": own.key_file, "trusted-ca": authority.ca_file}
    files |= {f"peer-{name}": file for name, file in files.items()}
    files |= {"client-crl": crl, "peer-crl": crl}

    def write():
        request = f"{url}/v3/kv/put", b'{"key": "YQ=="}'
        with urllib.request.urlopen(*request, timeout=10, context=tls) as answer:
            return answer.status == 200

    with Receiver(share.server) as receiver:
        files |= {"notify": receiver.notify_file, "heartbeat-url": receiver.heartbeat_file}
        node.flags += (
            *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            *(f"--{name}-file={share.path / file.name}" for name, file in files.items()),
        )
        node.start()
        wait_for(node, LogEvent.BACKUP_COPIED)
        run("notify", "test", f"--data-dir={node.data}")

        share.hang()
        warnings = wording("tls.files_hang"), wording("tls.credentials_hang")
        wait_on_nodes(lambda: write() and says(causes(node), *warnings), node.tail)
        assert http_get(f"http://127.0.0.1:{node.metrics}/metrics", 30)[0] == 200

        authority.revoke(own)
        share.mount_afresh()
        wait_on_nodes(lambda: not any(says(causes(node), each) for each in warnings), node.tail)
        with pytest.raises((ConnectionError, ssl.SSLError, urllib.error.URLError)):
            wait_until(lambda: not write(), 30)


def test_status_warns_of_a_joiner_with_a_bare_mount_point(share, new_node, monkeypatch):
    first, second = new_node("one"), new_node("two")
    first.start()
    wait_for(first, LogEvent.BACKUP_COPIED)
    # The joiner has its own mounts, where the share is elsewhere.
    (elsewhere := share.path.with_name("elsewhere")).mkdir()
    script = f'mount --move {share.path} {elsewhere} && exec "$0" "$@"'
    spawn = second.spawn
    monkeypatch.setattr(
        second, "spawn", lambda line, env: spawn(["unshare", "-m", "sh", "-c", script, *line], env)
    )
    second.join(first.join_line())

    warning = wording("backup_folder.bare_mount_point", member="two", mount_point=share.path)
    wait_on_nodes(lambda: says(causes(second), warning), second.tail)

    mount = ["mount", "--move", elsewhere, share.path]
    subprocess.run(["nsenter", "-m", f"-t{second.pid}", *mount], check=True)
    put(first)
    wait_on_nodes(lambda: "backup-" not in causes(second), lambda: causes(second))
    back_up(second)
    run("backup", "verify", str(share.server))
