"""Real members that start on an old image of their disk."""

import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.repairs import Part, recorded_repairs
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.clients import put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.damage import (
    KEYS,
    MANY_ELECTIONS_SECONDS,
    formed,
    keys_at,
    put_all,
    refusal_of,
    wait_logged,
)
from tests.system.cluster.member import Member
from tests.system.cluster.versions import set_version


def steady(member: Member) -> None:
    """Only the leader that got a member's acknowledgements reveals their loss, so it must stay."""
    member.flags = (*member.flags, "--election-timeout=3000")


def image_of(cluster: Cluster, member: Member) -> Path:
    member.kill()
    image = shutil.copytree(member.data_dir, member.directory / "image", ignore=_sockets)
    cluster.restart(member)
    cluster.wait_leader(everyone=True)
    return image


def _sockets(folder: str, names: list[str]) -> list[str]:
    return [name for name in names if Path(folder, name).is_socket()]


def roll_back(member: Member, image: Path) -> None:
    member.kill()
    shutil.rmtree(member.data_dir)
    shutil.copytree(image, member.data_dir)


def require_no_election(cluster: Cluster, flags: Sequence[str], *started: Member) -> None:
    for member in started:
        member.flags = flags
        cluster.restart(member)
        wait_until(member.status, 30, member.tail)
    time.sleep(MANY_ELECTIONS_SECONDS)
    assert cluster.leader() is None


def require_healed(member: Member) -> None:
    wait_logged(member, LogEvent.LOG_REFILLED)
    assert keys_at(member) == KEYS
    (repair,) = recorded_repairs(member.data_dir)
    assert repair.part is Part.LOG
    assert repair.action


def test_rolled_back_member_is_refilled_without_exiting(form: FormCluster) -> None:
    cluster = formed(form, 3, prepare=steady)
    member = cluster.followers()[0]
    image = image_of(cluster, member)
    put_all(member)
    roll_back(member, image)

    cluster.restart(member)

    require_healed(member)
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1


def test_member_that_may_not_repair_itself_remembers_the_rollback(form: FormCluster) -> None:
    cluster = formed(form, 3, prepare=steady)
    leader, (member, other) = cluster.wait_leader(), cluster.followers()
    image = image_of(cluster, member)
    put_all(member)
    roll_back(member, image)
    usual = member.flags[:-1]
    member.flags = (*usual, "--self-repair=false")
    refusal = refusal_of(cluster, member)
    assert says(refusal, wording("raft_log.committed_entries_lost"))
    (comparison,) = re.findall("`(kvshim recover .*?)`", refusal)
    assert command_in(paste(comparison).stdout, "member", "remove")
    leader.kill()
    other.kill()
    assert "--self-repair=false" in refusal_of(cluster, member)

    require_no_election(cluster, usual, member, other)

    cluster.restart(leader)
    require_healed(member)


def change_members(leader: Member, method: str, request: object) -> None:
    """The leader refuses a change until its connections are a few seconds old."""

    def change() -> object:
        with closing(EtcdClient(leader.target)) as client, suppress(grpc.RpcError):
            response = getattr(pb, f"{method}Response")
            return client.call(f"etcdserverpb.Cluster/{method}", request, response)

    wait_until(change, 60, leader.tail)


@pytest.mark.nightly(part="repairs")
def test_member_is_refilled_by_voters_that_its_image_does_not_list(form: FormCluster) -> None:
    cluster = formed(form, 3, prepare=steady)
    leader, (member, replaced) = cluster.wait_leader(), cluster.followers()
    image = image_of(cluster, member)
    removal = pb.MemberRemoveRequest(ID=wait_until(replaced.status, 30).header.member_id)
    new = cluster.add_member()
    replaced.kill()
    cluster.members.remove(replaced)
    change_members(leader, "MemberRemove", removal)
    change_members(leader, "MemberAdd", pb.MemberAddRequest(peerURLs=[new.peer_url]))
    new.start(cluster.initial_cluster(), "existing")
    cluster.wait_leader(everyone=True)
    put_all(member)
    roll_back(member, image)

    cluster.restart(member)

    require_healed(member)


@pytest.mark.nightly(part="repairs")
def test_previous_release_answers_the_member_and_does_not_vote_on_its_files(
    form: FormCluster, tmp_path: Path
) -> None:
    try:
        released = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as reason:
        pytest.skip(str(reason))
    cluster = formed(form, 3, prepare=lambda each: (steady(each), set_version(each, released)))
    leader, (member, other) = cluster.wait_leader(), cluster.followers()
    image = image_of(cluster, member)
    put_all(member)
    roll_back(member, image)
    usual = member.flags[:-1]
    set_version(member, None)
    member.flags = (*usual, "--self-repair=false")
    refusal_of(cluster, member)
    leader.kill()
    other.kill()

    set_version(member, released)
    require_no_election(cluster, usual, member, other)

    member.kill()
    set_version(member, None)
    cluster.start_all()
    require_healed(member)


@pytest.mark.nightly(part="repairs")
def test_one_of_two_voters_waits_and_the_other_can_be_recovered(form: FormCluster) -> None:
    def patient(each: Member) -> None:
        each.flags = (*each.flags, "--election-timeout=10000")

    cluster = formed(form, 2, prepare=patient)
    leader, (member,) = cluster.wait_leader(), cluster.followers()
    image = image_of(cluster, member)
    put_all(member)
    roll_back(member, image)
    cluster.restart(member)
    wait_logged(member, LogEvent.LOG_DAMAGED)

    def advises_recovery() -> bool:
        status = [KVSHIM, "status", f"--data-dir={member.data_dir}"]
        done = subprocess.run(status, capture_output=True, text=True, timeout=60, check=False)
        return "kvshim recover" in done.stdout

    wait_until(advises_recovery, 60, member.tail)
    member.kill()
    leader.kill()
    recover = [KVSHIM, "recover", "--from-this-node", "--yes", f"--data-dir={leader.data_dir}"]
    subprocess.run(recover, timeout=60, check=True)
    cluster.restart(leader)
    assert keys_at(cluster.wait_leader()) == KEYS


def test_voters_that_were_rolled_back_together_raise_the_revision(
    form: FormCluster, tmp_path: Path
) -> None:
    (nas := tmp_path / "nas").mkdir()
    cluster = form(3, f"--backup-to={nas}")
    first = cluster.members[0]
    put(first.target, b"kept", b"")
    for member in cluster.members:
        member.kill()
        shutil.copytree(member.data_dir, member.directory / "image", ignore=_sockets)
    cluster.start()
    put_all(first)
    highest = cluster.wait_same_revision()
    wait_until(lambda: backup_succeeds(first, "now"), 60, first.tail)
    for member in cluster.members:
        roll_back(member, member.directory / "image")

    cluster.start()

    wait_until(lambda: cluster.wait_same_revision() > highest, 40, cluster.log_tails)
    raised = cluster.wait_same_revision()
    assert all(backup_succeeds(member, "dismiss") for member in cluster.members)
    with closing(EtcdClient(first.target)) as etcd, etcd.watch_stream() as stream:
        assert etcd.range(b"kept").count == 1
        stream.create(b"kept", start_revision=highest + 1)
        assert stream.next().compact_revision == raised


def backup_succeeds(member: Member, command: str) -> bool:
    line = [KVSHIM, "backup", command, f"--data-dir={member.data_dir}"]
    return subprocess.run(line, capture_output=True, timeout=60, check=False).returncode == 0
