"""`kvshim status` shows what is wrong on other members, for as long as it is wrong."""

import resource
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import grpc
import pytest

from kvshim.machine.facts.local_node import ask_node
from kvshim.store.backend.repairs import RECORD_NAME, REPAIRS_MAX, Part, begin_repair, end_repair
from tests.support.authority import Authority
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, run, wait_on_nodes
from tests.system.cluster.member_changes import with_learner


@contextmanager
def moved_away(path: Path) -> Iterator[None]:
    away = path.rename(path.with_name("away"))
    yield
    away.rename(path)


def test_status_shows_a_followers_files_repairs_and_shortages(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader(everyone=True)
    other, ill = cluster.followers()

    def others_say(may_fail: int, *codes: str) -> None:
        for member in (leader, other):
            for cause in wait_for_verdict(member.data_dir, may_fail, *codes):
                assert ill.name in cause.text
                assert cause.member_id

    others_say(1)
    with moved_away(ill.data_dir / "raft.db"):
        others_say(0, "files-lost")
    for _ in range(REPAIRS_MAX):
        begin_repair(ill.data_dir, Part.NOTES, "a note is damaged")
        others_say(0, "repairing")
        end_repair(ill.data_dir, Part.NOTES, "wrote it again")
    others_say(1, "repairs-stopped")
    (ill.data_dir / RECORD_NAME).unlink()
    limits = resource.prlimit(ill.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(ill.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    others_say(1, "shortage")
    resource.prlimit(ill.pid, resource.RLIMIT_NOFILE, limits)
    others_say(1)


def test_status_shows_lost_keys_and_data_and_its_advice_saves_the_data(tmp_path: Path) -> None:
    node = Node(tmp_path, "one")
    target = f"127.0.0.1:{node.client}"
    with ExitStack() as stack:
        node.start()
        stack.callback(node.kill)
        wait_on_nodes(node.voters, node.tail)
        etcd = stack.enter_context(client(target))
        etcd.put(b"key", b"only in open files")
        key = node.data / "pki" / "ca.key"
        kept = key.read_bytes()
        key.write_bytes(kept[:40])
        assert str(key) in wait_for_verdict(node.data, 0, "file-unusable")[0].text
        key.write_bytes(kept)
        with moved_away(node.data / "member.json"):
            wait_for_verdict(node.data, 0, "file-unusable")
        wait_for_verdict(node.data, 0)

        for file in list(node.data.glob("*.db*")):
            file.unlink()
        (cause,) = wait_for_verdict(node.data, 0, "files-lost")
        assert "etcdctl snapshot save" in cause.advice
        shutil.rmtree(node.data)
        node.data.mkdir()
        with grpc.insecure_channel(target) as channel:
            pieces = channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", timeout=60)
            assert b"only in open files" in b"".join(pieces)


@pytest.mark.nightly(part="clusters")
def test_status_names_a_voter_that_refuses_a_rolled_back_majority(form: FormCluster) -> None:
    cluster = form(3)
    cluster.wait_leader(everyone=True)
    *majority, newest = cluster.members
    for member in majority:
        member.stop()
        shutil.copytree(member.data_dir, member.data_dir.with_suffix(".old"))
        cluster.restart(member)
        wait_for_verdict(newest.data_dir, 1)
    with client(newest.target) as etcd:
        for _ in range(20):
            etcd.put(b"lost", b"by the majority")
    for member in reversed(cluster.members):
        member.stop()
    for member in majority:
        shutil.rmtree(member.data_dir)
        member.data_dir.with_suffix(".old").rename(member.data_dir)
        cluster.restart(member)
    wait_for_verdict(majority[0].data_dir, 0, "last-majority")
    cluster.restart(newest)
    for member in cluster.members:
        cause, *_ = wait_for_verdict(member.data_dir, 0, "refuses-leader")
        assert cause.text.startswith(newest.name)
    run("status", "--check", "--endpoints", ",".join(cluster.targets()), code=5)


@pytest.mark.nightly(part="clusters")
def test_status_shows_the_lost_backup_key_of_every_member(
    form: FormCluster, tmp_path: Path
) -> None:
    key, folder = tmp_path / "key", tmp_path / "backups"
    key.write_text("a passphrase that is long enough\n")
    folder.mkdir()
    cluster = form(3, f"--backup-to={folder}", f"--backup-key-file={key}")
    data_dir = cluster.wait_leader(everyone=True).data_dir
    wait_until(
        lambda: sum(bool(each.sent_ms) for each in ask_node(data_dir).view.backups or ()) == 3,
        60,
        every=1,
    )
    with moved_away(key):
        wait_for_verdict(data_dir, 1, "backup-key-changed", "backup-failing", seconds=120)
    wait_for_verdict(data_dir, 1, seconds=120)


@pytest.mark.parametrize(
    ("flag", "rejected"), [("client", "all clients"), ("peer", "new connections from members")]
)
def test_status_says_whom_a_damaged_revocation_list_rejects(tmp_path, flag, rejected):
    authority = Authority(tmp_path)
    own, crl = authority.issue("member"), authority.revoke()
    node = Node(tmp_path, "one")
    url, peer = f"https://127.0.0.1:{node.client}", f"https://127.0.0.1:{node.peer}"
    files = {"cert": own.cert_file, "key": own.key_file, "trusted-ca": authority.ca_file}
    node.flags = (
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        *(f"--{port}{name}-file={file}" for name, file in files.items() for port in ("", "peer-")),
        f"--{flag}-crl-file={crl}",
    )
    with ExitStack() as stack:
        node.start()
        stack.callback(node.kill)
        wait_for_verdict(node.data, 0, "certificate")  # it is valid for only a day
        whole = crl.read_bytes()
        for damaged in (b"", whole[:40]):
            crl.write_bytes(damaged)
            causes = wait_for_verdict(node.data, 0, "certificate", "file-unusable")
            expected = wording("tls.list_unusable", file=crl, rejected=rejected)
            assert any(says(cause.text, expected) for cause in causes)
            crl.write_bytes(whole)
            wait_for_verdict(node.data, 0, "certificate")


def test_member_that_its_rolled_back_leader_does_not_list_says_so_and_keeps_its_writes(
    form, tmp_path
):
    cluster = form(1)
    (first,) = cluster.members
    first.stop()
    image = shutil.copytree(first.data_dir, tmp_path / "image")
    cluster.restart(first)
    cluster.wait_leader()
    _, added, _ = with_learner(cluster)
    with client(first.target) as etcd:
        for _ in range(20):  # so that the image's log stays shorter
            etcd.put(b"key", b"after the image")
    cluster.wait_same_revision()
    first.stop()
    shutil.rmtree(first.data_dir)
    image.rename(first.data_dir)
    cluster.restart(first)

    def refuses():
        health = ask_node(added.data_dir).health
        return not health.can_write and "refuses-leader" in {cause.code for cause in health.causes}

    wait_until(refuses, 60, lambda: str(ask_node(added.data_dir).health))

    added.stop()
    compared = paste(f"kvshim recover --data-dir {added.data_dir}", check=False)
    recovery = command_in(compared.stdout + compared.stderr, "--from-this-node")
    first.stop()
    paste(recovery)
    cluster.restart(added)
    cluster.wait_leader()
    with client(added.target) as etcd:
        assert etcd.range(b"key").kvs[0].value == b"after the image"
