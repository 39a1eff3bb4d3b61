"""A reinstall, a clone and a missed step on the machines of docs/production.md.

The operator knows only what kvshim prints, and follows one of its procedures to the end.
"""

import re
from pathlib import Path

import pytest

from conformance.distributions.k3s_bootstrap import K3S
from conformance.distributions.printed import procedure
from conformance.real_cluster import host, production
from conformance.real_cluster.bare_disk import bare_disk
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.production import LOCAL, SHARE, log_in, printed
from conformance.real_cluster.production_steps import run
from conformance.real_cluster.session import Session
from kvshim.admin.status_codes import StatusCode
from kvshim.machine.facts.verdict import NEEDS_ATTENTION
from tests.support.messages import says, wording

SETUP, INSTALL_K3S = "sudo kvshim setup --for k3s", "curl -sfL https://get.k3s.io | sh -"
REFUSED, MAY_WARN = (1, 2), (0, NEEDS_ATTENTION)


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk()


def follow(shell: Session, refusal: str, condition: str, repeated: str = "") -> str:
    """Take the steps of the procedure that begins with these words. Returns the last output."""
    return [shell.run(command) for command in procedure(refusal, condition, repeated)][-1]


def install_k3s(lab: Lab, shell: Session, output: str) -> str:
    """By the printed line, which is returned."""
    (line,) = re.findall(r"(?m)^ *(curl -sfL .*)$", output)
    values = {"=TOKEN": "token", "=VERSION": "version"}
    shell.run(re.sub("|".join(values), lambda name: f"={lab.notes[values[name[0]]]}", line))
    return line


def note_cluster(lab: Lab) -> None:
    lab.notes["token"] = lab[1].read(f"{K3S}/token").strip()
    lab.notes["version"] = lab[1].run("k3s --version").split()[2]
    lab.notes["objects"] = []
    production.check_objects(lab, [lab[1]])


def join_line(lab: Lab) -> str:
    (line,) = printed(run(lab, lab[1], "sudo kvshim add-node"), "join")
    return line


def add_machine(lab: Lab, number: int) -> Node:
    (node,) = production.add_machines(lab, number)
    run(lab, node, f"sudo apt install curl ./{lab.current.deb.name}")
    return node


def block(node: Node, hook: str, rule: str) -> None:
    """The bare machines have no firewall of their own."""
    chain = f"chain rules {{ type filter hook {hook} priority 0; {rule}; }}"
    node.in_network("nft", f"table ip firewall {{ {chain}; }}")


def unblock(node: Node) -> None:
    node.in_network("nft", "delete table ip firewall")


def retention(node: Node) -> str:
    return node.run("kvshim backup prune --dry-run").splitlines()[0]


def settings(node: Node) -> list[str]:
    lines = node.read("/etc/default/kvshim").splitlines()
    return sorted(line for line in lines if re.match("KVSHIM_BACKUP.*=.", line))


# -- One machine


def first_machine(lab):
    with log_in(lab, add_machine(lab, 1)) as shell:
        assert install_k3s(lab, shell, shell.run(SETUP)) == INSTALL_K3S
    note_cluster(lab)


def k3s_before_setup(lab):
    """In a script. At a terminal, `setup` offers the move instead (test_move.py)."""
    with log_in(lab, add_machine(lab, 1)) as shell:
        refusal = shell.run(f"{INSTALL_K3S} && {SETUP} < /dev/null", REFUSED)
        assert says(refusal, wording("setup.other_store"))
        install_k3s(lab, shell, follow(shell, refusal, "if you have only just", SETUP))
    note_cluster(lab)


def reinstall_without_setup(lab):
    with log_in(lab, lab[1]) as shell:
        shell.run(f"sudo k3s-uninstall.sh && {INSTALL_K3S}")
        shell.run("sudo kvshim status --check", [NEEDS_ATTENTION])
        (advised,) = procedure(shell.run("sudo kvshim status"), "print the steps")
        refusal = shell.run(advised, REFUSED)
        assert says(refusal, wording("setup.other_store"))
        install_k3s(lab, shell, follow(shell, refusal, "if you want the cluster that kvshim"))
        shell.run("sudo kvshim status --check")
    production.check_objects(lab, [lab[1]])


def reinstall_and_start_afresh(lab):
    with log_in(lab, lab[1]) as shell:
        output = shell.run("sudo k3s-uninstall.sh && sudo kvshim setup")
        assert f"{K3S}/token" in output
        refusal = shell.run(re.search(r"`(.*--new-cluster)`", output)[1], REFUSED)
        output = follow(shell, refusal, "if you want an empty cluster")
        assert install_k3s(lab, shell, output) == INSTALL_K3S
        shell.run("sudo kvshim status --check")
    assert not lab[1].succeeds(f"k3s kubectl get configmap {lab.notes['objects'][0]}")
    lab[1].run(f"ls /var/lib/kvshim.old-*/raft.db /etc/default/kvshim.old {LOCAL}.old/*")
    note_cluster(lab)


def lose_data_and_start_afresh(lab):
    lab[1].run("systemctl stop k3s kvshim; rm -r /var/lib/kvshim /var/backups/kvshim")
    with log_in(lab, lab[1]) as shell:
        refusal = shell.run(SETUP, REFUSED)
        assert says(refusal, wording("setup.no_new_cluster"))
        install_k3s(lab, shell, follow(shell, refusal, "if you want an empty cluster", SETUP))
    note_cluster(lab)


def reinstall_package(lab):
    with log_in(lab, lab[1]) as shell:
        shell.run(f"sudo apt remove kvshim && sudo apt install ./{lab.current.deb.name}")
        shell.run("sudo systemctl start kvshim")
        status = shell.run("sudo kvshim status")
        assert StatusCode.NOT_ENABLED in status
        follow(shell, status, "enable")
    lab[1].reboot()
    lab[1].wait("kvshim status --check", 60)


# -- More machines


def setup_in_place_of_a_join(lab):
    """Its local backups have a shorter retention than the cluster's."""
    before, destination = retention(lab[1]), lab.notes["destination"]
    lab.notes["destination"] = LOCAL
    with log_in(lab, add_machine(lab, 2)) as shell:
        shell.run(f"{SETUP} && {INSTALL_K3S}")
        lab.notes["destination"] = destination
        refusal = shell.run(line := join_line(lab), REFUSED)
        assert says(refusal, wording("setup.own_cluster"))
        install_k3s(lab, shell, follow(shell, refusal, "if it is only", line))
    assert (retention(lab[1]), settings(lab[2])) == (before, settings(lab[1]))
    production.check_objects(lab, lab.nodes)


def join_as_clone(lab: Lab, original: Node, number: int, refused_as: str) -> None:
    original.run("systemctl disable k3s")  # on a refused member, the boot would never end
    original.power_off()
    clone = lab.create(number)
    host.copy_disk(original.disk, clone.disk)
    original.boot()
    original.wait("kvshim status && systemctl enable --now k3s")
    clone.boot()
    clone.run("systemctl start --no-block k3s")
    with log_in(lab, clone) as shell:
        refusal = shell.run(line := join_line(lab), REFUSED)
        assert says(refusal, refused_as)
        install_k3s(lab, shell, follow(shell, refusal, "if this machine is its clone", line))
    assert f" {clone.name} " in lab[1].run("kvshim status")
    for node in lab.nodes:
        node.wait("kvshim backup now && kvshim status --check", 120)
    production.check_objects(lab, lab.nodes)


def clone_of_the_first(lab):
    join_as_clone(lab, lab[1], 2, wording("join.is_first_node"))


def clone_of_the_second(lab):
    join_as_clone(lab, lab[2], 3, wording("join.is_clone"))


def join_behind_a_firewall(lab):
    node = add_machine(lab, 3)
    block(node, "input", "iif != lo tcp dport 2380 drop")
    with log_in(lab, node) as shell:
        output = shell.run_beside(
            join_line(lab), lambda: StatusCode.ONE_WAY in shell.shown, lambda: unblock(node)
        )
    assert "get.k3s.io" in output
    node.wait("kvshim status --check", 120)


def change_on_a_member_that_missed_one(lab):
    lab[3].run("systemctl stop kvshim")
    (fetch,) = printed(
        run(lab, lab[1], f"sudo kvshim setup --backup-to {SHARE} --allow-outage", MAY_WARN), "setup"
    )
    run(lab, lab[2], f"{fetch} --allow-outage", MAY_WARN)
    lab[3].run("systemctl start kvshim")
    lab[1].wait(f"kvshim status | grep {StatusCode.SETTINGS_BEHIND}", 60)
    backwards = run(lab, lab[1], f"sudo kvshim setup --from {lab[3].address}:2380", REFUSED)
    assert says(backwards, wording("setup.older_settings"))

    output = run(lab, lab[3], "sudo kvshim setup --backup-keep=12h", MAY_WARN)
    assert "--backup-keep=168h" in output, "the longer one is still in force"
    (fetch,) = printed(output, "setup")
    outputs = [run(lab, node, fetch, MAY_WARN) for node in (lab[1], lab[2])]
    assert says(outputs[-1], wording("setup.retention", flags="--backup-keep=12h…"))
    assert settings(lab[1]) == settings(lab[2]) == settings(lab[3])
    assert {f"KVSHIM_BACKUP_TO={SHARE}", "KVSHIM_BACKUP_KEY_FILE=/etc/kvshim/backup.key"} <= set(
        settings(lab[1])
    )


def change_two_members_apart(lab):
    """The second cannot reach the others, as if its machine were on another network."""
    run(lab, lab[1], "sudo kvshim setup --backup-keep=20h", MAY_WARN)
    block(lab[2], "output", "meta skuid 0 tcp dport 2380 reject")
    (fetch,) = printed(run(lab, lab[2], "sudo kvshim setup --backup-keep=30h", MAY_WARN), "setup")
    unblock(lab[2])
    with log_in(lab, lab[1]) as shell:
        refusal = shell.run(fetch, REFUSED)
        assert says(refusal, wording("setup.settings_differ"))
        follow(shell, refusal, "if its settings are right")
    run(lab, lab[3], "sudo kvshim setup")
    assert settings(lab[1]) == settings(lab[2]) == settings(lab[3])
    assert "30h" in retention(lab[1])


@pytest.mark.nightly(part="real-cluster-production")
def test_reinstalls(story):
    production.tell(
        story,
        LOCAL,
        k3s_before_setup,
        reinstall_without_setup,
        reinstall_and_start_afresh,
        lose_data_and_start_afresh,
        reinstall_package,
    )


@pytest.mark.nightly(part="real-cluster-production")
def test_setup_by_mistake(story):
    production.tell(story, SHARE, first_machine, setup_in_place_of_a_join, join_behind_a_firewall)


@pytest.mark.nightly(part="real-cluster-production")
def test_clones_and_missed_changes(story):
    production.tell(
        story,
        LOCAL,
        first_machine,
        clone_of_the_first,
        clone_of_the_second,
        change_on_a_member_that_missed_one,
        change_two_members_apart,
    )
