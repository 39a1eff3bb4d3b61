"""`kvshim status` on real clusters agrees with what clients find."""

import json
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvshim.base.version import KVSHIM_VERSION
from kvshim.logs import LogEvent
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.member import Member
from tests.system.cluster.versions import set_version

SECONDS_MAX = 30.0


CAN_WRITE, CANNOT_WRITE, NEEDS_ATTENTION = 0, 3, 5


def status(member: Member, code: int = CAN_WRITE) -> dict[str, Any]:
    """The values that the command prints."""
    done = run("status", "--data-dir", str(member.data_dir), "-o", "json", code=code)
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def check(member: Member, code: int) -> str:
    line = run("status", "--check", "--data-dir", str(member.data_dir), code=code).stdout
    assert line.count("\n") == 1
    return line


def cause_codes(found: dict[str, Any]) -> list[str]:
    return [cause["code"] for cause in found["causes"]]


def wait_for_status(member: Member, **wanted: object) -> None:
    """Wait until the member's status has these values."""

    def look() -> bool | None:
        found = json.loads(
            run("status", "--data-dir", str(member.data_dir), "-o", "json", code=None).stdout
        )
        return all(found["quorum"][key] == value for key, value in wanted.items()) or None

    wait_until(look, SECONDS_MAX, member.tail)


def test_status_shows_tolerated_failures_and_a_lost_quorum(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    first, second = cluster.followers()
    for member in cluster.members:
        wait_for_status(member, voters_reached=3)
        found = status(member)
        assert (found["can_write"], found["can_read"], found["healthy"]) == (True, True, True)
        assert (found["quorum"]["failures_tolerated"], found["causes"]) == (1, [])
    assert check(leader, CAN_WRITE).startswith("OK: ")

    first.kill()
    for member in (leader, second):
        wait_for_status(member, voters_reached=2)
        found = status(member)
        assert (found["can_write"], found["healthy"]) == (True, False)
        assert (found["quorum"]["failures_tolerated"], cause_codes(found)) == (0, ["last-majority"])
        assert says(
            check(member, NEEDS_ATTENTION),
            wording("diagnosis.bring_back", members=f"{first.name}…"),
        )

    second.kill()
    with client(leader.target) as etcd:
        wait_until(lambda: etcd.status().leader == 0, SECONDS_MAX, leader.tail)
    wait_for_status(leader, voters_reached=1)
    found = status(leader, CANNOT_WRITE)
    assert (found["can_write"], found["can_read"]) == (False, False)
    assert (found["quorum"]["failures_tolerated"], cause_codes(found)) == (0, ["no-quorum"])
    why = wording(
        "diagnosis.no_quorum",
        reached=wording("diagnosis.voters_reached", reached=1, voters=3),
        majority=2,
    )
    assert says(check(leader, CANNOT_WRITE), why)
    targets = ",".join(cluster.targets())
    assert says(run("status", "--check", "--endpoints", targets, code=CANNOT_WRITE).stdout, why)
    for change in (("remove-node", first.name), ("roles", "--standbys=1"), ("add-node",)):
        said = run(*change, "--data-dir", str(leader.data_dir), code=1).stderr
        assert says(said, wording("command.change_not_made", cause=why))
    (lost,) = wait_until(lambda: logged(leader, LogEvent.QUORUM_LOST), SECONDS_MAX, leader.tail)
    assert lost["reason"] == why
    assert first.name in lost["advice"]
    cluster.restart(first)
    wait_until(lambda: logged(leader, LogEvent.QUORUM_BACK), SECONDS_MAX, cluster.log_tails)


def test_wait_follows_an_upgrade_beside_the_previous_release(
    form: FormCluster, tmp_path: Path
) -> None:
    try:
        previous = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as reason:
        pytest.skip(str(reason))
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    upgraded, other = cluster.followers()
    wait = ("status", "--wait", f"--data-dir={upgraded.data_dir}")

    upgraded.stop()
    set_version(upgraded, None)
    cluster.restart(upgraded)
    assert run(*wait).stdout.startswith("OK: ")
    assert status(upgraded)["kvshim_version"] == KVSHIM_VERSION

    other.stop()
    wait_for_status(upgraded, voters_reached=2)
    said = run(*wait, "--timeout=1s", code=NEEDS_ATTENTION).stderr
    assert says(said, wording("restarts.unreachable", name=other.name))
    cluster.restart(other)
    run(*wait)
    assert status(upgraded)["quorum"]["failures_tolerated"] == 1


def test_status_and_logs_show_no_lost_quorum_when_a_leader_stops(form: FormCluster) -> None:
    cluster = form(3)
    for _ in range(2):
        leader = cluster.wait_leader(everyone=True)
        leader.stop()
        cluster.wait_leader(other_than=leader)
        cluster.restart(leader)
    cluster.wait_leader(everyone=True)
    for member in cluster.members:
        assert len(logged(member, LogEvent.LEADER_CHANGED)) >= 2
        assert logged(member, LogEvent.QUORUM_LOST) == []


def logged(member: Member, message: str) -> list[dict[str, Any]]:
    """The lines in a member's log with this message."""
    lines = member.log.read_text().splitlines()
    found = (json.loads(line) for line in lines if line.startswith("{") and message in line)
    return [line for line in found if line["msg"] == message]


def test_status_of_an_isolated_member_answers_at_once(
    form: FormCluster, cuttable_network: NetworkKind
) -> None:
    cluster = form(3, network=cuttable_network)
    leader = cluster.wait_leader()
    cluster.isolate(leader)
    others = [member for member in cluster.members if member is not leader]
    wait_until(lambda: client_can_write(others[0]), SECONDS_MAX, cluster.log_tails)
    assert not client_can_write(leader)
    assert not status(leader, CANNOT_WRITE)["can_write"]
    for member in others:
        assert status(member)["can_write"]


def test_status_of_a_member_without_a_leader_comes_from_another(
    form: FormCluster, cuttable_network: NetworkKind
) -> None:
    cluster = form(3, network=cuttable_network)
    leader = cluster.wait_leader()
    lonely, middle = cluster.followers()
    cluster.cut((leader.name, lonely.name), (lonely.name, leader.name))

    def look() -> dict[str, Any] | None:
        found = status(lonely)
        return found if cause_codes(found)[:1] == ["node-waits"] else None

    found = wait_until(look, SECONDS_MAX, cluster.log_tails)
    assert says(found["causes"][0]["text"], wording("diagnosis.leader_not_heard"))
    assert client_can_write(middle)


def client_can_write(member: Member) -> bool:
    with client(member.target) as etcd:
        try:
            etcd.put(b"key", b"value")
        except grpc.RpcError:
            return False
    return True
