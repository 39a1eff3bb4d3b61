"""A copied data directory runs on a second machine: all members report it, and one copy goes on."""

import json
import shutil
import subprocess
from typing import Any

from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.terminal import command_in
from tests.support.waiting import wait_until
from tests.system.cluster.addresses import change_addresses, put
from tests.system.cluster.checks import exit_code_of
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member

SECONDS_MAX = 30.0
RUNS_TWICE = LogEvent.RUNS_TWICE


def copy_of(cluster: Cluster, member: Member) -> Member:
    """A copy of a stopped member on another machine: the same name, and flags that fit."""
    copy = cluster.add_member()
    cluster.members.remove(copy)
    copy.name = member.name
    shutil.copytree(member.data_dir, copy.data_dir)
    return copy


def duplicate_warning(member: Member) -> dict[str, Any] | None:
    """The member's log line about the duplicate."""
    lines = map(json.loads, filter(lambda line: RUNS_TWICE in line, member.log.open()))
    return next(lines, None)


def status_causes(member: Member) -> set[str]:
    command = [str(KVSHIM), "status", "--data-dir", str(member.data_dir), "-o", "json"]
    shown = json.loads(subprocess.run(command, capture_output=True, timeout=30, check=True).stdout)
    return {cause["code"] for cause in shown["causes"]}


def test_copied_data_directory_is_refused_while_its_member_runs(form: FormCluster) -> None:
    cluster = form(3)
    original, other = cluster.followers()
    original.stop()
    copy = copy_of(cluster, original)
    cluster.restart(original)
    put(original)

    cluster.restart(copy)
    assert exit_code_of(copy) == 4
    assert says(copy.tail(), wording("peer.run_refused"))
    for member in (copy, original, *cluster.members):
        wait_until(lambda member=member: duplicate_warning(member), SECONDS_MAX, member.tail)
    assert "runs-twice" in status_causes(other)
    for member in (other, original):
        causes = ask_node(member.data_dir).health.causes
        assert [cause.code for cause in causes].count("runs-twice") == 1
        assert not any("this machine" in cause.text for cause in causes)
    put(original)

    original.stop()  # the copy lacks what was acknowledged since
    cluster.restart(copy)
    assert exit_code_of(copy) == 4
    cluster.restart(original)
    put(original)


def test_copied_data_directory_replaces_a_stopped_member(form: FormCluster) -> None:
    """A member moves to another machine in this way. Then the old one is started by mistake."""
    cluster = form(3)
    original = cluster.followers()[0]
    original.stop()
    copy = copy_of(cluster, original)
    cluster.restart(copy)
    put(copy)
    change_addresses(original)
    cluster.restart(original)
    assert exit_code_of(original) == 4
    addition = command_in(original.log.read_text(), "member", "add")
    assert original.peer_url in addition
    put(copy)
    copy.stop()
