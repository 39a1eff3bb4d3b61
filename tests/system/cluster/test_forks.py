"""A real voter gets an old image of its disk. Its standby keeps the lost writes safe."""

import dataclasses
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import grpc
import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.machine.facts.local_node import ask_node
from kvshim.store.backend.member_file import change_member, read_member
from raft.history import Fork
from raft.storage.format import save_fork
from raft.storage.summary import summarize
from tests.support.previous_versions import Previous
from tests.support.terminal import paste_all, placed_commands, steps_in
from tests.system.cluster.backup_checks import SECONDS_MAX, wait_sender
from tests.system.cluster.clients import put_when_serving
from tests.system.cluster.forks import forked_nodes, keys, wait_for_choices
from tests.system.cluster.joined_nodes import Node, join_all, run, wait_on_nodes
from tests.system.cluster.versions import previous  # noqa: F401 - a fixture


def wait_until_healthy(nodes: tuple[Node, Node], expected: set[bytes]) -> None:
    for node in nodes:
        wait_on_nodes(lambda node=node: keys(node) == expected, node.tail)
        wait_on_nodes(
            lambda node=node: ask_node(node.data).health.healthy,
            lambda node=node: str(ask_node(node.data).health.causes),
        )
        assert node.roles() == {"voter": 1, "standby": 1}


@pytest.fixture
def flags() -> tuple[str, ...]:
    return ()


@pytest.fixture
def forked(tmp_path: Path, flags: tuple[str, ...]) -> Iterator[tuple[Node, Node]]:
    (tmp_path / "nas").mkdir()
    flags = tuple(each.format(nas=tmp_path / "nas") for each in flags)
    with forked_nodes(tmp_path, flags) as nodes:
        yield nodes


def test_advice_for_a_fork_keeps_the_history_of_the_voter(forked: tuple[Node, Node]) -> None:
    voter, standby = forked
    choices = wait_for_choices(voter)
    health = ask_node(standby.data).health
    assert (health.can_read, health.can_write) == (False, False)
    assert [cause.code for cause in health.causes] == [StatusCode.REFUSES_LEADER]

    standby.stop_cleanly(SECONDS_MAX)
    voter.stop_cleanly(SECONDS_MAX)
    shown = run("recover", "--data-dir", str(standby.data)).stdout
    assert summarize(standby.data / "raft.db").fork.reason in " ".join(shown.split())
    voter.start()
    assert wait_for_choices(voter) == choices
    shown = run("status", "--data-dir", str(voter.data), code=None).stdout
    assert [step.command for step in steps_in(shown) if step.loses] == choices
    replace, _ = choices
    standby.join(paste_all(replace))

    wait_until_healthy(forked, {b"both", b"new"})
    wait_on_nodes(lambda: not read_member(voter.data).forked_members, voter.tail)


def test_advice_for_a_fork_keeps_the_history_of_the_standby(forked: tuple[Node, Node]) -> None:
    voter, standby = forked
    _, recover = wait_for_choices(standby)

    for node in forked:
        node.stop_cleanly(SECONDS_MAX)
    paste_all(recover)
    standby.start()
    put_when_serving(standby, b"later")
    shutil.rmtree(voter.data)
    join_all(standby, [voter])

    wait_until_healthy(forked, {b"both", b"lost", b"later"})


@pytest.mark.nightly(part="repairs")
@pytest.mark.parametrize("flags", [("--backup-to={nas}",)])
def test_fork_outlasts_a_restart_and_holds_up_no_backup(forked: tuple[Node, Node]) -> None:
    voter, standby = forked
    choices = wait_for_choices(voter)
    for node in forked:
        node.kill()

    standby.start()
    wait_on_nodes(
        lambda: (
            StatusCode.REFUSES_LEADER
            in {each.code for each in ask_node(standby.data).health.causes}
        ),
        standby.tail,
    )
    voter.start()
    put_when_serving(voter, b"later")

    wait_sender(voter.data, after=time.time())
    assert wait_for_choices(voter) == choices
    with pytest.raises(grpc.RpcError):
        keys(standby)


@pytest.mark.nightly(part="repairs")
def test_sole_voter_with_a_fork_serves_after_a_restart_without_its_rival(tmp_path: Path) -> None:
    node = Node(tmp_path, "one")
    try:
        node.start()
        put_when_serving(node, b"before")
        node.stop_cleanly(SECONDS_MAX)
        log = summarize(path := node.data / "raft.db")
        with closing(apsw.Connection(str(path))) as db:
            save_fork(db, log.cluster_id, Fork(7, log.commit_index, log.last_index, "a reason"))

        node.start()
        put_when_serving(node, b"later")

        assert keys(node) == {b"before", b"later"}
    finally:
        node.kill()


@pytest.mark.nightly(part="repairs")
def test_report_of_a_fork_ends_when_the_member_follows_again(
    forked: tuple[Node, Node], tmp_path: Path
) -> None:
    voter, standby = forked
    wait_for_choices(voter)
    voter.stop_cleanly(SECONDS_MAX)
    reports = read_member(voter.data).forked_members
    assert reports
    shutil.rmtree(voter.data)
    (tmp_path / "right").rename(voter.data)
    change_member(voter.data, lambda note: dataclasses.replace(note, forked_members=reports))

    voter.start()

    wait_until_healthy(forked, {b"both", b"lost"})
    wait_on_nodes(lambda: not read_member(voter.data).forked_members, standby.tail)


@pytest.mark.nightly(part="repairs")
def test_reports_of_a_fork_pass_between_versions(
    forked: tuple[Node, Node],
    previous: Previous,  # noqa: F811
) -> None:
    voter, standby = forked
    choices = wait_for_choices(voter)
    standby.stop_cleanly(SECONDS_MAX)
    voter.stop_cleanly(SECONDS_MAX)
    voter.start(version=previous)
    assert wait_for_choices(voter) == choices

    voter.stop_cleanly(SECONDS_MAX)
    change_member(voter.data, lambda note: replace(note, forked_members={}))
    voter.start()
    standby.start(version=previous)
    wait_on_nodes(lambda: read_member(voter.data).forked_members, standby.tail)
    standby.stop_cleanly(SECONDS_MAX)
    shown = run("status", "--data-dir", str(voter.data), code=None).stdout
    assert placed_commands(shown)[0] == (choices[0], voter.name)
    standby.join(paste_all(choices[0]))

    wait_until_healthy(forked, {b"both", b"new"})
