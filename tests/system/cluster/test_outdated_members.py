"""Old members that return after a recovery wait. A cluster that served during one continues."""

import shutil

import pytest

from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import SECONDS_MAX, kvshim
from tests.system.cluster.clients import client, put
from tests.system.cluster.outdated import first_read, read, serve_anyway, wait_advice

KEY = b"owner"


@pytest.fixture
def cluster(form):
    made = form(3)
    put(made.wait_leader().target, KEY, b"old")
    made.wait_same_revision()
    return made


def recover(cluster, member, *options):
    member.stop()
    kvshim("recover", f"--data-dir={member.data_dir}", "--from-this-node", "--yes", *options)
    cluster.restart(member)
    first_read(member, KEY)
    put(member.target, KEY, b"new")


def recover_by_mistake(cluster, member, *others):
    recover(cluster, member, "--accept-data-loss")
    for other in others:
        status = ("status", f"--data-dir={other.data_dir}")
        wait_until(lambda status=status: "[recovered]" in kvshim(*status), SECONDS_MAX, other.tail)


@pytest.mark.ci
def test_old_majority_waits_beside_its_successor_until_one_command(cluster):
    survivor, *old = cluster.members
    with client(survivor.target) as etcd:
        etcd.put(b"leased", b"kept", lease=etcd.grant(4).ID)
    for member in old:
        member.kill()
    recover(cluster, survivor)
    cluster.start_all()
    for member in old:
        assert says(wait_advice(member), wording("outdated.recovered", name=survivor.name))

    survivor.stop()
    for member in old:
        member.kill()
        cluster.restart(member)
    for member in old:
        wait_advice(member)

    serve_anyway(old[0])
    assert [first_read(member, KEY) for member in old] == [[b"old"]] * 2
    assert first_read(old[0], b"leased") == [b"kept"], "no lease expires during the wait"


def test_member_without_a_quorum_stops_serving_when_it_hears_of_the_recovery(cluster):
    survivor, running, stopped = cluster.members
    stopped.kill()
    survivor.stop()
    wait_until(lambda: not running.status().leader, SECONDS_MAX, running.tail)
    kvshim(
        "recover",
        f"--data-dir={survivor.data_dir}",
        "--from-this-node",
        "--yes",
        "--accept-data-loss",
    )
    cluster.restart(survivor)
    wait_advice(running)
    cluster.restart(stopped)
    wait_advice(stopped)
    assert read(running, KEY) is None


def test_wait_ends_when_the_recovery_is_undone(cluster, tmp_path):
    survivor, *old = cluster.members
    for member in cluster.members:
        member.stop()
    saved = shutil.copytree(survivor.data_dir, tmp_path / "saved")
    kvshim("recover", f"--data-dir={survivor.data_dir}", "--from-this-node", "--yes")
    cluster.start_all()
    for member in old:
        wait_advice(member)
    survivor.stop()
    shutil.rmtree(survivor.data_dir)
    saved.rename(survivor.data_dir)
    cluster.restart(survivor)
    assert [first_read(member, KEY) for member in cluster.members] == [[b"old"]] * 3


def test_majority_restarts_after_a_mistaken_recovery(cluster):
    mistaken, *majority = cluster.followers()[0], *cluster.followers()[1:], cluster.wait_leader()
    recover_by_mistake(cluster, mistaken, *majority)
    for member in majority:
        member.kill()
    cluster.start_all()
    assert [first_read(member, KEY) for member in majority] == [[b"old"]] * 2


def test_majority_is_upgraded_after_a_mistaken_recovery(form, tmp_path):
    old = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])

    def downgrade(member):
        member.program, member.environment = old.program, old.environment

    cluster = form(3, prepare=downgrade)
    mistaken, *majority = cluster.followers()[0], *cluster.followers()[1:], cluster.wait_leader()
    recover_by_mistake(cluster, mistaken, *majority)
    for member in majority:
        member.stop()
        member.program, member.environment = (), {}
        cluster.restart(member)
        assert first_read(member, KEY) == []
