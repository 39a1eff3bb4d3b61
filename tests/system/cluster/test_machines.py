"""Machines come and go in one step: real processes, and the printed commands."""

import shlex
import shutil
import time

import pytest

from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.store.apply.members import META_NAME
from kvshim.store.backend.paged_reader import store_in
from kvshim.store.mvcc.offline import opened_store
from tests.support.messages import says, wording
from tests.support.previous_versions import Previous
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, command, error_of, join_all, wait_on_nodes
from tests.system.cluster.roles import NodeMaker, first, get, node, own_id, put, served_by  # noqa: F401 - a fixture
from tests.system.cluster.versions import previous  # noqa: F401 - a fixture


def replace_line(voter: Node, name: str) -> list[str]:
    """The printed arguments, once the cluster has a leader that has noticed the loss."""
    arguments = ("add-node", "--replace", name, f"--data-dir={voter.data}")
    line = wait_until(lambda: command(*arguments), 60, ignoring=AssertionError, every=0.5)
    return shlex.split(line)[1:]


def listed(asked: Node, name: str):
    (member,) = (member for member in asked.members() if member.name == name)
    return member


def demotions(*nodes: Node) -> list[str]:
    lines = [line for each in nodes for line in each.log.read_text().splitlines()]
    return [line for line in lines if LogEvent.ROLE_CHANGED in line and '"before":"voter"' in line]


def test_machine_with_unusable_files_returns_as_a_new_voter(node: NodeMaker) -> None:  # noqa: F811
    a, b, c = first(node), node("b"), node("c")
    join_all(a, [b, c])
    wait_on_nodes(lambda: put(b, b"key", b"kept"), "no write")
    wait_on_nodes((b.data / "pki/ca.key").exists, "no CA key")
    refusal = error_of("add-node", "--replace=a", f"--data-dir={b.data}")
    assert says(refusal, wording("admission.replaced_is_running", name="a"))
    old, image = listed(b, "a"), node("image")
    a.kill()
    shutil.copytree(a.data, image.data, ignore=shutil.ignore_patterns("*.sock"))
    (a.data / "raft.db").unlink()
    (a.data / "member.json").write_bytes(bytes(512))
    before = demotions(b, c)

    line = replace_line(b, "a")
    wait_on_nodes(lambda: "`kvshim add-node --replace a`" in str(ask_node(b.data)), "no advice")
    assert listed(b, "a") == old
    command(*line, f"--data-dir={a.data}", "--no-start")
    new = listed(b, "a")
    assert new.ID != old.ID
    assert new.peerURLs == old.peerURLs
    assert list(a.data.glob("backups/*/kv-*.db"))

    image.start()  # the old machine returns, and learns of its removal
    assert image.process.wait(60) == 0
    a.start(*line)
    wait_on_nodes(lambda: a.voters() == b.voters() == 3, "the replacement gets no vote")
    assert demotions(b, c) == before
    assert LogEvent.FOREIGN_FILES not in a.log.read_text()
    c.kill()
    wait_on_nodes(lambda: put(a, b"new", b"1") and get(a, b"key") == b"kept", "no quorum")


@pytest.mark.nightly(part="clusters")
def test_replacement_needs_a_quorum(node: NodeMaker) -> None:  # noqa: F811
    a, b, c = first(node), node("b"), node("c")
    join_all(a, [b, c])
    b.kill()
    c.kill()
    assert "quorum" in error_of("add-node", "--replace=c", f"--data-dir={a.data}")


@pytest.mark.nightly(part="clusters")
@pytest.mark.parametrize("role", ["standby", "spare"])
def test_member_without_a_vote_is_replaced(node: NodeMaker, role: str) -> None:  # noqa: F811
    a, b = first(node, "a", "--voters=1", f"--standbys={int(role == 'standby')}"), node("b")
    b.join(a.join_line())
    wait_on_nodes(lambda: put(b, b"key", b"kept"), "it does not serve")
    b.kill()
    shutil.rmtree(b.data)
    b.start(*replace_line(a, "b"))
    wait_on_nodes(lambda: get(b, b"key") == b"kept", "its replacement does not serve")
    assert a.roles() == {"voter": 1, role: 1}


@pytest.mark.parametrize(
    "asked", ["b", pytest.param("a", marks=pytest.mark.nightly(part="clusters"))]
)
def test_voter_of_two_nodes_is_retired(node: NodeMaker, asked: str) -> None:  # noqa: F811
    a, b = first(node), node("b")
    join_all(a, [b])
    wait_on_nodes(
        lambda: put(b, b"key", b"kept") and served_by(b) == own_id(b, a),
        "the standby does not serve",
    )

    command("remove-node", "a", f"--data-dir={a.data.with_name(asked)}")

    assert a.process.wait(60) == 0
    wait_on_nodes(lambda: put(b, b"new", b"1") and get(b, b"key") == b"kept", "no writes")
    assert b.roles() == {"voter": 1}
    assert b.join_line()  # it has the CA's key


def old_first(make: NodeMaker, version: Previous) -> Node:
    """A first node of an earlier version."""
    old = make("a", "--replace-after=30s")
    spawn = old.spawn
    old.spawn = lambda words, _: spawn([*version.program, *words[1:]], version.environment)
    old.start()
    wait_on_nodes(lambda: old.voters() == 1 and old.status(), "the first node does not come up")
    return old


@pytest.mark.nightly(part="clusters")
def test_replacement_under_an_old_leader(node: NodeMaker, previous: Previous) -> None:  # noqa: F811
    a, b, c = old_first(node, previous), node("b"), node("c")
    join_all(a, [b, c])
    c.kill()
    shutil.rmtree(c.data)
    c.start(*replace_line(b, "c"))
    wait_on_nodes(lambda: served_by(c) == own_id(c, a) and c.voters() == 3, "it gets no vote")
    wait_on_nodes(lambda: put(c, b"k", b"v") and get(a, b"k") and get(b, b"k"), "no writes")
    assert not demotions(a, b)
    stored = set()
    for each in (b, a):
        each.terminate()
        with opened_store(store_in(each.data)) as store, store.read() as view:
            stored.add((view.meta(META_NAME), view.meta("tokens")))
    assert len(stored) == 1


@pytest.mark.nightly(part="clusters")
def test_old_voter_is_retired(node: NodeMaker, previous: Previous) -> None:  # noqa: F811
    a, b = old_first(node, previous), node("b")
    join_all(a, [b])
    wait_on_nodes(lambda: served_by(b) == own_id(b, a) and b.status(), "no standby")
    command("remove-node", "a", f"--data-dir={b.data}")
    wait_on_nodes(lambda: put(b, b"new", b"1"), "no writes")
    assert b.join_line()


@pytest.mark.nightly(part="clusters")
def test_voter_in_a_crash_loop_loses_its_vote(node: NodeMaker) -> None:  # noqa: F811
    a = first(node, "a", "--replace-after=10s")
    b, c, d = (node(name, "--replace-after=10s") for name in "bcd")
    join_all(a, [b, c])
    join_all(a, [d])

    def crash() -> bool:
        c.kill()
        time.sleep(2)
        c.start()
        time.sleep(3)
        return not listed(a, "d").isLearner

    wait_on_nodes(crash, "the standby gets no vote", 60)
    assert demotions(a, b)


@pytest.mark.nightly(part="clusters")
def test_status_names_a_crash_loop_while_the_voter_is_up(node: NodeMaker) -> None:  # noqa: F811
    a, b, c = first(node, "a", "--replace-after=15s"), node("b"), node("c")
    join_all(a, [b, c])
    for _ in range(5):
        c.kill()
        time.sleep(2)
        c.start()
        wait_on_nodes(lambda: put(c, b"key", b"1"), "it does not return")
        time.sleep(2)
    wait_for_verdict(b.data, 0, "crash-loop", "unclean-starts")
    wait_for_verdict(b.data, 1, "unclean-starts")


def test_node_starts_with_damaged_notes_and_certificate(node: NodeMaker) -> None:  # noqa: F811
    a, b = first(node), node("b")
    join_all(a, [b])
    wait_on_nodes(lambda: served_by(b) == own_id(b, a), "the standby has no data")
    for each, names in ((b, ["joined.json", "pki/ca.crt"]), (a, ["member.json", "pki/node.pem"])):
        each.kill()
        for name in names:
            (each.data / name).write_bytes(bytes(512))
        each.start()
    wait_on_nodes(lambda: put(b, b"key", b"1"), "they do not connect again")
