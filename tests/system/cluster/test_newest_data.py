"""Real nodes lose data. Their advice is run to the letter, and the surviving writes are counted."""

import shutil
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from tests.support import terminal
from tests.support.messages import says, wording
from tests.support.terminal import commands_in, paste_all, placed_commands, restore_in, steps_in
from tests.system.cluster.backup_checks import SECONDS_MAX, kvshim, wait_sender
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.cluster.outdated import serve_anyway

WRITES = 20
nightly = pytest.mark.nightly(part="repairs")


@pytest.fixture
def nas(tmp_path: Path) -> Path:
    (tmp_path / "the nas").mkdir()
    return tmp_path / "the nas"


@pytest.fixture
def nodes(tmp_path: Path, nas: Path) -> Iterator[list[Node]]:
    flags = (f"--backup-to={nas}", "--self-repair=false")
    made = [Node(tmp_path, name, *flags) for name in ("one", "two", "three")]
    yield made
    for node in made:
        if node.running:
            node.kill()


@pytest.fixture
def node(nodes: list[Node]) -> Node:
    """A sole member with a full backup. Its flags keep a restored member on loopback."""
    nodes[0].flags += (f"--listen-peer-urls=http://127.0.0.1:{nodes[0].peer}",)
    start(nodes[0])
    wait_sender(nodes[0].data)
    return nodes[0]


def start(node: Node) -> None:
    node.start()
    wait_on_nodes(lambda: count(node, b"any") == 0, node.tail)


def start_anyway(node: Node) -> None:
    node.start()
    serve_anyway(node)
    wait_on_nodes(lambda: count(node, b"any") == 0, node.tail)


def write(node: Node, prefix: bytes, writes: int = WRITES) -> list[int]:
    with client(f"127.0.0.1:{node.client}") as etcd:
        return [etcd.put(b"%s/%d" % (prefix, n), b"v").header.revision for n in range(writes)]


def write_and_stop(node: Node, prefix: bytes) -> int:
    revisions = write(node, prefix)
    wait_sender(node.data, after=time.time())
    node.stop_cleanly(SECONDS_MAX)
    return revisions[-1]


def count(node: Node, prefix: bytes) -> int:
    with client(f"127.0.0.1:{node.client}") as etcd:
        return etcd.list_prefix(prefix).count


def refusal(node: Node) -> str:
    node.start()
    assert node.wait_exit(SECONDS_MAX) == 1
    return node.log.read_text().rpartition("\nkvshim: ")[2]


def problems(node: Node, *codes: str) -> str:
    causes = ask_node(node.data).health.causes
    return " ".join(each.sentence for each in causes if each.code in codes)


def wait_problem(node: Node, *codes: str) -> str:
    """The problem, once it has a complete command."""
    seen = [""]

    def look() -> bool:
        seen[0] = problems(node, *codes)
        return "--from" in seen[0]

    wait_on_nodes(look, lambda: seen[0] + node.tail(), SECONDS_MAX)
    return seen[0]


def recover(node: Node, *options: str, code: int = 0) -> str:
    return kvshim("recover", f"--data-dir={node.data}", *options, code=code)


def roll_back(node: Node) -> int:
    """Lose the writes under `late`. Returns their last revision."""
    node.stop_cleanly(SECONDS_MAX)
    image = shutil.copytree(node.data, node.data.with_name("image"))
    start(node)
    revision = write_and_stop(node, b"late")
    shutil.rmtree(node.data)
    image.rename(node.data)
    return revision


@pytest.mark.nightly(part="repairs")
def test_advice_for_blank_files_keeps_every_write(nodes: list[Node], nas: Path) -> None:
    def blank(folder: Path) -> None:
        for file in filter(Path.is_file, folder.rglob("*")):
            file.write_bytes(b"")

    node, pki = nodes[0], nodes[0].data / "pki"
    start(node)
    write_and_stop(node, b"early")
    blank(pki)
    assert f"{pki} " in refusal(node)
    pki.rename(nas.with_name("elsewhere"))
    start(node)
    write_and_stop(node, b"late")

    blank(node.data)
    for command in restore_in(refusal(node)):
        paste_all(command.replace("BACKUPS", f"'{nas}' --address=127.0.0.1:{node.peer}"))
    start(node)
    assert count(node, b"early") == count(node, b"late") == WRITES


def test_advice_for_a_lost_store_keeps_every_write(node: Node) -> None:
    write_and_stop(node, b"late")
    (node.data / "kv-1.db").write_bytes(b"garbage" * 1000)
    (node.data / "notes.txt").write_text("not kvshim's")

    restore = restore_in(refusal(node))
    assert commands_in(recover(node, code=1)) == restore
    paste_all(*restore)

    start(node)
    assert count(node, b"late") == WRITES
    assert (node.data / "notes.txt").exists()
    (kept,) = node.data.glob("backups/*/kv-1.db")
    assert kept.read_bytes().startswith(b"garbage")


def test_empty_member_whose_cluster_is_gone_is_sent_to_the_backups(
    node: Node, nodes: list[Node]
) -> None:
    write_and_stop(node, b"late")
    shutil.rmtree(node.data)
    own, other = (f"http://127.0.0.1:{each.peer}" for each in nodes[:2])
    node.flags += (
        "--initial-cluster-state=existing",
        f"--initial-advertise-peer-urls={own}",
        f"--initial-cluster=one={own},two={other}",
    )
    paste_all(*restore_in(refusal(node)))
    start(node)
    assert count(node, b"late") == WRITES


def test_rolled_back_node_repeats_no_revision_and_gets_its_writes_back(node: Node) -> None:
    lost = roll_back(node)
    assert says(recover(node, "--from-this-node", "--yes", code=1), wording("recover.behind"))
    start_anyway(node)
    assert write(node, b"new")[0] > lost

    problem = wait_problem(node, "backup-shared")
    assert says(problem, wording("recover.two_histories"))
    write_and_stop(node, b"new")
    assert says(recover(node), wording("recover.choose"))
    paste_all(*restore_in(problem))
    start(node)
    assert (count(node, b"late"), count(node, b"new")) == (WRITES, 0)
    wait_sender(node.data)
    assert not problems(node, "backup-shared", "started-empty")


@nightly
def test_rollback_is_found_when_the_destination_returns(node: Node, nas: Path) -> None:
    lost = roll_back(node)
    away = nas.rename(nas.with_name("away"))
    nas.mkdir()
    assert says(recover(node), wording("recover.unchecked", url=nas))
    start(node)
    assert LogEvent.ROLLBACK_UNCHECKED in node.log.read_text()
    write(node, b"new", 2)
    node.stop_cleanly(SECONDS_MAX)
    away.rename(nas)
    assert says(recover(node), wording("recover.choose")), "the longer history is not the newer one"

    nas.rename(away)
    nas.mkdir()
    start(node)
    away.rename(nas)
    problem = wait_problem(node, "backup-shared")
    assert write(node, b"new")[0] > lost
    dry_run, dismiss, *_ = commands_in(problem)
    paste_all(dry_run, dismiss)
    assert not problems(node, "backup-shared")


@pytest.mark.parametrize("answer", ["dismiss", pytest.param("restore", marks=nightly)])
def test_empty_node_beside_its_backups_warns(node: Node, answer: str) -> None:
    write_and_stop(node, b"old")
    shutil.rmtree(node.data)
    node.flags += ("--initial-cluster-token=another-id", "--initial-cluster-state=new")
    start(node)
    wait_sender(node.data)
    node.stop_cleanly(SECONDS_MAX)
    start(node)
    problem = wait_problem(node, "started-empty")
    assert says(problem, wording("recover.backup_contents", keys=0))
    dismiss, *restore = commands_in(problem)
    assert advised(node, "started-empty")[0].line.startswith("if ")  # or it would be taken first
    if answer == "dismiss":
        paste_all(dismiss)
        assert not problems(node, "started-empty")
    node.stop_cleanly(SECONDS_MAX)
    if answer == "restore":
        paste_all(*restore)
    start(node)
    wait_sender(node.data, after=time.time())
    assert not problems(node, "started-empty")
    assert count(node, b"old") == (WRITES if answer == "restore" else 0)


@nightly
def test_running_neighbour_causes_no_lasting_warning(node: Node, nodes: list[Node]) -> None:
    start_anyway(nodes[1])
    wait_sender(nodes[1].data)
    wait_on_nodes(lambda: not problems(nodes[1], "started-empty"), "it warns", 120)
    assert not problems(node, "started-empty")


@nightly
def test_hanging_destination_is_named_and_blocks_nothing(
    nodes: list[Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = nodes[0]
    node.flags = ("--backup-to=s3://bucket/path",)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{silent.getsockname()[1]}")
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "dummy")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "dummy-secret")
        monkeypatch.setenv("AWS_REGION", "us-east-1")
        monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
        start(node)
        assert problems(node, "backup-not-compared", "backup-failing")
        write(node, b"key")
        node.stop_cleanly(SECONDS_MAX)
        said = recover(node, "--from-this-node", "--yes")
    assert says(said, wording("recover.unchecked", url="s3://bucket/path"))
    assert "dummy" not in (node.data / "member.json").read_text()


def advised(node: Node, code: str) -> list[terminal.PrintedStep]:
    """The steps with a command, of the one problem with this code."""
    wait_problem(node, code)
    (cause,) = (each for each in ask_node(node.data).health.causes if each.code == code)
    return [step for step in steps_in({"steps": cause.steps}) if step.command]


def assert_dry_run_loses(step: terminal.PrintedStep, keys: int) -> None:
    assert f"{wording('restore.keys_lost')}: {keys}\n" in terminal.paste(step.command).stdout


def test_original_is_not_told_to_restore_its_test_copy(node: Node, tmp_path: Path) -> None:
    copy = Node(tmp_path, "copy", *node.flags, "--name=one")
    node.stop_cleanly(SECONDS_MAX)
    shutil.copytree(node.data, copy.data)
    start(node)
    write_and_stop(node, b"late")
    with ExitStack() as running:
        running.callback(lambda: copy.running and copy.kill())
        start_anyway(copy)
        write_and_stop(copy, b"test")
    node.flags += ("--backend-batch-interval=5m",)
    start(node)
    write(node, b"latest")

    dry_run, dismiss = advised(node, "backup-shared")
    assert says(problems(node, "backup-shared"), wording("recover.two_histories"))
    assert_dry_run_loses(dry_run, 2 * WRITES)
    terminal.paste(dismiss.command)
    assert not problems(node, "backup-shared")

    # The copy's backups began last, but are not the ones that bring this node back.
    write_and_stop(node, b"latest")
    (node.data / "kv-1.db").write_bytes(b"garbage" * 1000)
    (restore,) = (step for step in steps_in(refusal(node)) if step.loses)
    terminal.paste(restore.command)
    start(node)
    assert (count(node, b"late"), count(node, b"test")) == (2 * WRITES, 0)


@nightly
def test_image_from_before_the_joins_is_not_restored_beside_its_cluster(
    nodes: list[Node], tmp_path: Path
) -> None:
    one, two, _ = nodes
    start(one)
    write_and_stop(one, b"early")
    image = shutil.copytree(one.data, tmp_path / "image")
    start(one)
    join_all(one, nodes[1:])
    write_and_stop(one, b"late")
    wait_sender(two.data, after=time.time())
    shutil.rmtree(one.data)
    image.rename(one.data)
    start_anyway(one)

    (restore,) = (step for step in advised(one, "backup-shared") if step.loses)
    one.stop_cleanly(SECONDS_MAX)
    refused = terminal.paste(restore.command, check=False)
    assert refused.returncode == 1
    assert says(refused.stderr, wording("recover.sending"))
    assert not (one.data / "backups").exists()


@nightly
def test_voter_that_returns_after_a_recovery_is_reported_on_both_sides(nodes: list[Node]) -> None:
    old, new, _ = nodes
    start(old)
    join_all(old, [new])
    wait_sender(old.data)
    wait_on_nodes(lambda: not (new.data / "kv-1.db").exists(), new.tail)
    wait_on_nodes(lambda: count(new, b"any") == 0, new.tail)
    old.kill()
    new.stop_cleanly(SECONDS_MAX)
    recover(new, "--from-this-node", "--yes")
    start(new)
    write(new, b"new", 3)
    wait_sender(new.data, after=time.time())
    assert not problems(new, "recovered")

    start(old)
    write(old, b"old")
    assert says(wait_problem(old, "recovered"), wording("recover.has_successor"))
    assert_dry_run_loses(advised(old, "recovered")[0], WRITES)
    other_ca = wording("recover.other_ca", member="two")
    wait_on_nodes(lambda: says(problems(old, "peer-tls"), other_ca), old.tail)
    assert "add-node" not in problems(old, "not-reached")

    wait_sender(old.data, after=time.time())
    kvshim("backup", "prune", "--dry-run", f"--data-dir={new.data}")  # the next survey
    assert says(wait_problem(new, "recovered"), wording("recover.predecessor_ran"))
    dry_run, dismiss = advised(new, "recovered")
    assert_dry_run_loses(dry_run, 3)
    terminal.paste(dismiss.command)
    write_and_stop(old, b"more")
    kvshim("backup", "prune", "--dry-run", f"--data-dir={new.data}")
    assert not problems(new, "recovered")


def test_recover_does_not_advise_what_damaged_backups_cannot_give(node: Node, nas: Path) -> None:
    roll_back(node)
    full_backups = {file: file.read_bytes() for file in nas.rglob("*.db.zst")}
    for file in full_backups:
        file.write_bytes(b"damaged")
    said = recover(node)
    assert not [step for step in steps_in(said) if step.loses]
    assert says(said, wording("recover.backups_unusable"))

    for file, content in full_backups.items():
        file.write_bytes(content)
    max(filter(Path.is_file, nas.glob("*/*/changes/**/*"))).write_bytes(b"damaged")
    (node.data / "kv-1.db").write_bytes(b"garbage" * 1000)
    (restore,) = (step for step in steps_in(recover(node, code=1)) if step.loses)
    terminal.paste(restore.command)
    start(node)
    assert write(node, b"new")


def three_with_one_behind(nodes: list[Node], tmp_path: Path) -> None:
    (tmp_path / "key").write_text("a passphrase for this test\n")
    for each in nodes:
        each.flags += (f"--backup-key-file={tmp_path / 'key'}",)
    start(nodes[0])
    join_all(nodes[0], nodes[1:])
    wait_sender(nodes[0].data)
    wait_on_nodes(lambda: count(nodes[2], b"any") == 0, "three has no data")
    nodes[2].stop_cleanly(SECONDS_MAX)
    wait_on_nodes(lambda: write(nodes[0], b"late"), "no writes")
    wait_sender(nodes[0].data, after=time.time())


@nightly
def test_stale_survivor_is_sent_to_the_backups(nodes: list[Node], tmp_path: Path) -> None:
    one, two, three = nodes
    three_with_one_behind(nodes, tmp_path)
    one.kill()
    two.kill()
    three.start()
    restore = restore_in(wait_problem(three, "no-quorum"))
    three.stop_cleanly(SECONDS_MAX)

    assert commands_in(recover(three, "--from-this-node", "--yes", code=1)) == restore
    *advised, lossy = commands_in(recover(three))
    assert advised == restore
    for pasted, kept in (([lossy], 0), (restore, WRITES)):
        paste_all(*pasted)
        start(three)
        assert count(three, b"late") == kept
        three.stop_cleanly(SECONDS_MAX)


@nightly
def test_restore_beside_a_quorum_needs_consent(nodes: list[Node], nas: Path) -> None:
    one, two, _ = nodes
    start(one)
    join_all(one, [two])
    wait_sender(one.data)
    # Until it has a store, a new member is a spare, which also answers reads.
    wait_on_nodes(lambda: not (two.data / "kv-1.db").exists(), two.tail)
    wait_on_nodes(lambda: count(two, b"any") == 0, two.tail)
    two.stop_cleanly(SECONDS_MAX)
    restore = "restore", f"--from={nas}", f"--data-dir={two.data}", "--address=127.0.0.1"

    assert "--allow-running" in recover(two, "--from-this-node", "--yes", code=1)
    assert "--allow-running" in kvshim(*restore, "--replace", code=1)
    assert not (two.data / "backups").exists()
    kvshim(*restore, "--replace", "--allow-running")


@nightly
def test_member_without_a_log_is_sent_to_the_others(nodes: list[Node], tmp_path: Path) -> None:
    one, two, three = nodes
    three_with_one_behind(nodes, tmp_path)
    (three.data / "raft.db").unlink()
    said = refusal(three)
    assert says(said, wording("data_dir.advice_rejoin"))
    assert commands_in(said)[0].startswith("kvshim add-node --replace three")

    two.kill()
    said = refusal(three)
    assert says(said, wording("recover.start_others", members="two"))
    one.stop_cleanly(SECONDS_MAX)
    (command,) = commands_in(said)
    assert placed_commands(said) == [(command, "one")]
    paste_all(command)
    start(one)
    assert count(one, b"late") == WRITES


def test_recovery_that_cannot_compare_advises_a_command_that_works(nodes: list[Node]) -> None:
    one, two, three = nodes
    one.flags = two.flags = three.flags = ()
    start(one)
    join_all(one, [two])
    write(one, b"early")
    wait_on_nodes(lambda: not (two.data / "kv-1.db").exists(), two.tail)
    wait_on_nodes(lambda: count(two, b"early") == WRITES, two.tail)
    two.stop_cleanly(SECONDS_MAX)
    one.kill()
    shutil.rmtree(one.data)
    start(one)
    join_all(one, [three])  # another cluster, with another CA, now answers at its address

    said = recover(two, "--from-this-node", "--yes", code=1)

    (command,) = commands_in(said)
    paste_all(command)
    check, *recovery = steps_in(said)
    assert not check.loses
    assert [step.command for step in recovery if step.loses] == [command]
    start(two)
    assert count(two, b"early") == WRITES
