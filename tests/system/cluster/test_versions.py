"""Members of several versions in one cluster: waiting commands, the cluster's version, refusals."""

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvshim.base.version import AUTOMATIC_VERSION, FORMAT_VERSION
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.previous_versions import made_up_program
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import Traffic
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, wait_on_nodes
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import add_learner

NEXT = FORMAT_VERSION + 1
NEWER = made_up_program(NEXT, compaction=NEXT)
"""The first version of a made-up program for which compaction is a new kind of command."""
OLDER = made_up_program(1)

RAISED_SECONDS_MAX = 20.0
REFUSED_SECONDS_MAX = 30.0


def restart_as(member: Member, program: tuple[str, ...], start: Callable[[Member], None]) -> None:
    member.stop()
    member.program = program
    start(member)


def status(member: Member) -> dict[str, Any]:
    found = subprocess.run(
        [KVSHIM, "status", "-o", "json", "--data-dir", member.data_dir],
        capture_output=True,
        check=True,
        text=True,
        timeout=30,
    )
    shown: dict[str, Any] = json.loads(found.stdout)
    return shown


def compact(member: Member) -> None:
    client = EtcdClient(member.target)
    try:
        client.compact(client.revision())
    finally:
        client.close()


def wait_version(member: Member, version: int) -> None:
    def look() -> bool | None:
        return status(member)["cluster_version"] == version or None

    wait_until(look, RAISED_SECONDS_MAX, lambda: f"{status(member)}\n{member.tail()}")


def content(directory: Path) -> dict[str, bytes]:
    """The databases of a directory, without SQLite's index of the WAL, which each reader renews."""
    files = directory.glob("*.db*")
    return {file.name: file.read_bytes() for file in files if not file.name.endswith("-shm")}


def refused_start(member: Member, start: Callable[[Member], None]) -> str:
    """Start a member that must not start. Returns its message."""
    before = len(member.log.read_bytes()) if member.log.exists() else 0
    start(member)
    assert member.wait_exit(REFUSED_SECONDS_MAX) == 1
    said = member.log.read_bytes()[before:].decode()
    assert "Traceback" not in said
    return said


def test_cluster_version_rises_with_the_last_member_and_never_falls(
    form: FormCluster, seed: int
) -> None:
    cluster = form(3)
    first, second, last = cluster.members
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(20, 30)
        wait_version(first, AUTOMATIC_VERSION)
        for member in (first, second):
            restart_as(member, NEWER, cluster.restart)
            cluster.wait_leader(40, everyone=True)
        with pytest.raises(grpc.RpcError) as refused:
            compact(first)
        assert refused.value.code() is grpc.StatusCode.FAILED_PRECONDITION
        assert says(refused.value.details(), wording("membership.needs_newer_cluster", needed=NEXT))
        shown = {m["name"]: m["program_version"] for m in status(first)["members"]}
        assert shown == {"a": NEXT, "b": NEXT, "c": FORMAT_VERSION}
        assert status(first)["cluster_version"] in (AUTOMATIC_VERSION, FORMAT_VERSION)  # by leader

        restart_as(last, NEWER, cluster.restart)
        for member in cluster.members:
            wait_version(member, NEXT)
        compact(last)

        last.stop()
        last.program = ()
        before = content(last.data_dir)
        said = refused_start(last, cluster.restart)
        assert says(said, wording("store.format_too_new", version=NEXT, known=FORMAT_VERSION))

        assert content(last.data_dir) == before
        last.program = NEWER
        # Watchers may not survive the compaction, so only the stores are compared.
        cluster.start_all()
        cluster.wait_leader(40, everyone=True)
        traffic.stop_clients()
        revision = cluster.wait_same_revision()
        assert len(set(cluster.hashes(revision))) == 1


def test_older_program_cannot_join(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    wait_version(leader, AUTOMATIC_VERSION)
    newcomer = cluster.add_member()
    newcomer.program = OLDER
    client = EtcdClient(leader.target)
    try:
        add_learner(client, newcomer)
    finally:
        client.close()

    def start(member: Member) -> None:
        member.start(cluster.initial_cluster(), "existing")

    said = refused_start(newcomer, start)
    assert says(said, wording("peer.version_too_old", in_use=AUTOMATIC_VERSION))

    newcomer.program = ()
    start(newcomer)
    cluster.wait_leader(40, everyone=True)


def test_older_program_cannot_join_by_a_token(tmp_path: Path) -> None:
    one, two = Node(tmp_path, "one"), Node(tmp_path, "two")
    try:
        one.start()
        wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
        word = one.join_line().split()[2]
        flags = "--data-dir", str(two.data), "--listen-peer-urls", f"https://127.0.0.1:{two.peer}"
        refused = subprocess.run(
            [*OLDER, "join", word, *flags],
            capture_output=True,
            check=False,
            text=True,
            timeout=REFUSED_SECONDS_MAX,
        )
        assert refused.returncode == 1
        assert "Traceback" not in refused.stderr
        assert says(refused.stderr, wording("peer.version_too_old", in_use=AUTOMATIC_VERSION))

        two.join(f"kvshim join {word}")
        wait_on_nodes(lambda: "two" in one.names(), "the token is of no use any more")
    finally:
        one.kill()
        two.kill()
