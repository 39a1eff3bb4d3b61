"""docs/production.md on bare machines: with a bucket, with a share, and with neither."""

import time
from pathlib import Path

import pytest

from conformance.distributions.k3s_bootstrap import OTHER_TOKEN
from conformance.real_cluster import host, member_down, production
from conformance.real_cluster.bare_disk import bare_disk
from conformance.real_cluster.blocks import block
from conformance.real_cluster.node import CommandFailed, Node
from conformance.real_cluster.production import (
    BACKUP_KEY,
    BUCKET,
    LOCAL,
    SHARE,
    log_in,
    printed,
)
from conformance.real_cluster.production_steps import (
    KEY,
    RPO_SECONDS,
    boot,
    check,
    entries,
    first_machine,
    join_commands,
    keep_key,
    run,
    second_and_third,
    set_up,
)
from conformance.real_cluster.session import Session
from conformance.real_cluster.story import Story
from kvshim.machine.facts.verdict import NEEDS_ATTENTION

COMMANDS_MAX = 13


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk()


# -- Steps


def read_status(lab):
    with log_in(lab, lab[1]) as shell:
        first_line = shell.run(block("production-status").strip()).splitlines()[0]
    assert "Writes: yes" in first_line
    assert "3 of 3 reached, 1 may fail" in first_line


def count_commands(lab):
    """Each part of a chain counts."""
    typed = lab.notes["transcript"]
    assert len(typed) + sum(each.count("&&\n") for each in typed) <= COMMANDS_MAX


def switch_off_one(lab):
    first, *others = lab.nodes
    first.cut_power()
    production.check_objects(lab, others)
    assert production.healthy_endpoints(others[0]) == {node.address for node in others}
    others[0].wait("[[ $(kvshim status) == *'Writes: yes'*'2 of 3 reached'* ]]")
    first.boot()
    production.check_cluster(lab)


def new_key(lab):
    """The members warn that their keys differ, until the last has fetched the new one."""
    old, may_warn = lab.notes["key"], (0, NEEDS_ATTENTION)
    with log_in(lab, lab[1]) as shell:
        (fetch,) = printed(shell.run("sudo kvshim setup --new-key", may_warn), "setup")
        keep_key(lab, shell)
    with log_in(lab, lab[2]) as shell:
        shell.run(fetch, may_warn)
    with log_in(lab, lab[3]) as shell:
        set_up(lab, shell, fetch)
    for node in lab.nodes:
        assert BACKUP_KEY.findall(node.read(KEY))[:2] == [lab.notes["key"], old]
        node.wait("kvshim status --check", 60)


def lose_machines_and_restore(lab):
    """With local backups, the third machine stays, but loses its data directory."""
    time.sleep(RPO_SECONDS)  # the restore must have every object that `check` has made
    is_local, began = lab.notes["destination"] == LOCAL, time.time()
    lost = lab.nodes[:2] if is_local else lab.nodes
    lab.each(lost, lambda node: node.cut_power())
    if is_local:
        with log_in(lab, lab[3]) as shell:
            shell.run("sudo systemctl stop k3s kvshim")
        lab[3].run("rm -r /var/lib/kvshim")
    lab.ledger.allow_loss(began - RPO_SECONDS)
    for node in lost:
        lab.destroy(node)
    lab.notes["transcript"].append(f"# Destroyed, and replaced by bare machines: {lost}\n")
    new = production.add_machines(lab, *(node.number for node in lost))
    install, join = join_commands(lab)
    k3s = join.splitlines()[-1].strip()
    lab.each(new, lambda node: run(lab, node, install))

    first, *others = [lab[3], *new] if is_local else new
    with log_in(lab, first) as shell:
        output = set_up(lab, shell, block("production-restore").strip())
    lab.notes["join lines"] += printed(output, "join")
    for node, join in zip(others, printed(output, "join"), strict=True):
        with log_in(lab, node) as shell:
            set_up(lab, shell, join)
    assert_other_tokens_are_refused(others[0], k3s)
    lab.each(new, lambda node: run(lab, node, k3s))


def assert_other_tokens_are_refused(node: Node, install: str) -> None:
    """Not in the transcript, since this checks the stand-in."""
    since = time.time()
    with Session(node, {}, []) as shell, pytest.raises(CommandFailed):
        shell.run(install.replace("| sh", "| K3S_TOKEN=other sh"))
    node.run("systemctl stop k3s")
    node.wait(f"journalctl -t k3s --since=@{since:.3f} | grep -F '{OTHER_TOKEN}'", 20)


def uninstall(lab):
    run(lab, lab[1], f"sudo kvshim remove-node {lab[2].name}")
    with log_in(lab, lab[2]) as shell:
        for command in entries(block("production-uninstall")):
            shell.run(command)
    assert lab[2].run("find /etc /usr /var/lib /var/backups -name '*kvshim*'") == ""
    assert not lab[2].succeeds("pgrep 'kvshim|kube-apiserver'")
    production.check_objects(lab, [lab[1], lab[3]])


def tell(story: Story, destination: str, *steps, alone=()) -> None:
    """The steps `alone` come before the second machine joins."""
    production.tell(
        story, destination, boot, first_machine, *alone, second_and_third, read_status, *steps
    )


@pytest.mark.nightly(part="real-cluster-production")
def test_production_bucket(story):
    tell(story, BUCKET, count_commands, check, switch_off_one, lose_machines_and_restore, check)


@pytest.mark.nightly(part="real-cluster-production")
def test_production_share(story):
    tell(story, SHARE, check, new_key, lose_machines_and_restore, check)


@pytest.mark.nightly(part="real-cluster-production")
def test_production_local(story):
    tell(story, LOCAL, check, lose_machines_and_restore, check, uninstall)


@pytest.mark.nightly(part="real-cluster-production")
def test_production_member_down(story):
    tell(
        story,
        LOCAL,
        member_down.set_up_older_node,
        member_down.upgrade_and_stop_twice,
        member_down.lose_majority,
        member_down.queue_behind_endless_start,
        alone=[member_down.stop_single_server],
    )
