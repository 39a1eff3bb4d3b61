"""The commands member add, update, promote and remove, and move-leader."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from conformance.etcdctl.pair import Answer, Pair, common_answer
from tests.support.datastore import ETCDCTL, Datastore, Kind
from tests.system.cluster.cluster import Cluster

ID = re.compile(r" *\b[0-9a-f]{14,16}\b|\b\d{17,20}\b")
NEXT_SECOND = 1.1
"""etcd derives a member's id from its URLs and the present second, and that id may be taken."""

FAR = "http://127.0.0.1:13"
FARTHER = "http://127.0.0.1:17"


def run(pair: Pair, *arguments: str, fails: bool = False) -> Answer:
    """Run a command on both. `{id}` in it becomes the id of the member added on each side."""
    answers = []
    for side in pair.sides:
        command = [argument.replace("{id}", added_id(side.store)) for argument in arguments]
        done = side.store.etcdctl(*command, check=False)
        stdout, stderr = (
            side.readable(text.encode()) for text in (sorted_members(done.stdout), done.stderr)
        )
        answers.append(Answer(done.returncode, without_ids(stdout), without_ids(stderr)))
    answer = common_answer(" ".join(arguments), *answers)
    assert (answer.code != 0) is fails, answer
    return answer


def sorted_members(text: str) -> str:
    """Sort the members, which are listed by their ids."""
    if not text.startswith("{"):
        return text
    answer = json.loads(text)
    answer.get("members", []).sort(key=lambda member: member["peerURLs"])
    return json.dumps(answer, separators=(",", ":"))


def without_ids(text: str) -> str:
    """The text without ids, and without the order that comes from them."""
    lines = [
        '"'.join(",".join(sorted(part.split(","))) for part in line.split('"'))
        if line.startswith("ETCD_INITIAL_CLUSTER=")
        else line
        for line in ID.sub("<id>", text).splitlines()
    ]
    return "\n".join(sorted(lines))


def added_id(store: Datastore) -> str:
    members = json.loads(store.etcdctl("member", "list", "-w", "json").stdout)["members"]
    return next((f"{m['ID']:x}" for m in members if m["peerURLs"] != ["http://127.0.0.1:2380"]), "")


@pytest.mark.parametrize("form", ["simple", "json"])
def test_etcdctl_member_add_update_and_remove(fresh: Pair, form: str):
    said = run(fresh, "member", "add", "m2", "--learner", f"--peer-urls={FAR}", "-w", form)
    assert form != "simple" or "ETCD_INITIAL_CLUSTER_STATE" in said.stdout
    run(fresh, "member", "list", "-w", form)
    time.sleep(NEXT_SECOND)
    run(fresh, "member", "add", "m3", f"--peer-urls={FAR}", fails=True)
    run(fresh, "member", "add", "m3", "--learner", f"--peer-urls={FARTHER}", fails=True)
    run(fresh, "member", "update", "{id}", f"--peer-urls={FARTHER}", "-w", form)
    assert FARTHER in run(fresh, "member", "list").stdout
    run(fresh, "member", "remove", "{id}", "-w", form)
    assert FARTHER not in run(fresh, "member", "list").stdout


def test_etcdctl_member_commands_on_missing_members(fresh: Pair):
    run(fresh, "member", "remove", "abcdef0123456789", fails=True)
    run(fresh, "member", "update", "abcdef0123456789", f"--peer-urls={FAR}", fails=True)
    run(fresh, "member", "promote", "abcdef0123456789", fails=True)
    run(fresh, "move-leader", "abcdef0123456789", fails=True)
    run(fresh, "member", "remove", "nonsense", fails=True)
    run(fresh, "member", "add", fails=True)
    run(fresh, "member", "add", "m2", fails=True)
    run(fresh, "member", "add", "m2", "--peer-urls=nonsense", fails=True)
    run(fresh, "move-leader", fails=True)


def test_etcdctl_member_promote_of_a_learner_that_never_started(fresh: Pair):
    run(fresh, "member", "add", "m2", "--learner", f"--peer-urls={FAR}")
    run(fresh, "member", "promote", "{id}", fails=True)
    run(fresh, "move-leader", "{id}", fails=True)
    [voter] = json.loads(fresh.etcd.store.etcdctl("endpoint", "status", "-w", "json").stdout)
    run(fresh, "member", "promote", f"{voter['Status']['header']['member_id']:x}", fails=True)


@pytest.fixture
def clusters(tmp_path: Path) -> Iterator[list[Cluster]]:
    """Clusters of three members, one of each program."""
    with ExitStack() as stack:
        both = [
            stack.enter_context(Cluster(3, tmp_path / kind.value, kind=kind))
            for kind in (Kind.ETCD, Kind.KVSHIM)
        ]
        with ThreadPoolExecutor(len(both)) as pool:
            list(pool.map(Cluster.start, both))
        yield both


def test_etcdctl_move_leader(clusters: list[Cluster]):
    answers = []
    for cluster in clusters:
        leader, (heir, _) = cluster.wait_leader(), cluster.followers()
        status = heir.status()
        assert status is not None
        everybody = ",".join(member.target for member in cluster.members)
        command = [ETCDCTL, f"--endpoints={everybody}", "move-leader"]
        done = subprocess.run(
            [*command, f"{status.header.member_id:x}"],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )
        answers.append(
            Answer(done.returncode, *(ID.sub("<id>", s) for s in (done.stdout, done.stderr)))
        )
        assert cluster.wait_leader(other_than=leader) is heir
    assert common_answer("move-leader", *answers).code == 0
