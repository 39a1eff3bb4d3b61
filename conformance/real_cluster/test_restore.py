"""The guided restore of docs/restoring.md, on the machines of docs/production.md."""

import re
import time
from pathlib import Path

import pytest

from conformance.distributions.printed import procedure
from conformance.real_cluster import host, production
from conformance.real_cluster.bare_disk import USER, bare_disk
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.production import (
    BUCKET,
    KEY_QUESTION,
    LOCAL,
    SHARE,
    log_in,
    printed,
)
from conformance.real_cluster.production_steps import (
    CTRL_C,
    KILL,
    RPO_SECONDS,
    boot,
    check,
    first_machine,
    interrupt,
    join_commands,
    run,
    second_and_third,
    set_up,
)
from conformance.real_cluster.session import Session
from conformance.real_cluster.story import Story
from tests.support.messages import says, wording

STOP, REFUSED = block("restore-stop").strip(), (1,)
UNFINISHED, KEPT = "/etc/kvshim/restore.unfinished", "/var/lib/kvshim/backups"
BRINGS_BACK = rf"{wording('restore.keys_added')}: \d+\s+configmaps: \d+ in default"
VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: photos}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /srv/photos}
  persistentVolumeReclaimPolicy: %s
"""


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk()


def make_mistake(lab: Lab) -> float:
    """Delete every object, and protect a volume too late. Returns a time before that."""
    one = lab[1]
    production.check_objects(lab, [one])
    one.run("k3s kubectl apply -f -", input=VOLUME % "Delete")
    time.sleep(4)
    moment = time.time()
    time.sleep(4)
    one.run(f"k3s kubectl delete configmaps {' '.join(lab.notes['objects'])}")
    one.run("k3s kubectl create configmap mistake; k3s kubectl apply -f -", input=VOLUME % "Retain")
    time.sleep(RPO_SECONDS)
    lab.ledger.allow_loss(moment - 2, float("inf"))
    return moment


def restore_to(moment: float) -> str:
    return block("restore-guided", {"1h": f"{time.time() - moment:.0f}s"}).strip()


def check_restored(lab: Lab) -> None:
    """From now on, no write may be lost."""
    lab.ledger.record.allowed_losses[-1] = (lab.ledger.record.allowed_losses[-1][0], time.time())
    nodes = [node for node in lab.nodes if node.succeeds("command -v k3s")]
    for node in nodes:
        states = node.run("systemctl is-enabled k3s kvshim; systemctl is-active k3s kvshim")
        assert states.split() == ["enabled"] * 2 + ["active"] * 2
        assert node.succeeds(f"test ! -e {UNFINISHED} && ls {KEPT}/recover-*/kv-*.db")
        assert not node.succeeds("k3s kubectl get configmap mistake")
    production.check_objects(lab, nodes)


def repeated(output: str) -> str:
    (command,) = printed(output, "restore")
    assert "ago" not in command
    return command


# -- The ordinary day


def go_back_alone(lab):
    moment = make_mistake(lab)
    with log_in(lab, lab[1]) as shell:
        output = shell.run(restore_to(moment))
        assert shell.asked == [KEY_QUESTION]
    assert re.search(r"(?m)^Warning: .*Retain.*: photos\.$", output)
    assert re.search(BRINGS_BACK, output)
    assert re.search(r"(?m)^OK.*\s+The way back", output)
    check_restored(lab)


def go_back(lab):
    """On the second machine, so that the first one joins."""
    moment, typed = make_mistake(lab), lab.notes["transcript"]
    before, others = len(typed), [lab[1], lab[3]]
    for node in others:
        run(lab, node, STOP)
    with log_in(lab, lab[2]) as shell:
        lines = printed(set_up(lab, shell, restore_to(moment)), "join")
    for node, line in zip(others, lines, strict=True):
        with log_in(lab, node) as shell:
            output = set_up(lab, shell, line)
            assert shell.asked == [KEY_QUESTION]
        assert ("evicted" in output) == (node is others[0])
    assert len(typed) - before == 5
    assert "--replace-cluster" not in lab[2].run("kvshim add-node")
    check_restored(lab)


def read_backups_while_stopped(lab):
    node, url = lab[3], lab.notes["destination"]
    node.run("systemctl stop k3s kvshim")
    for command in (
        f"backup verify {url}",
        "backup list",
        f"show --from {url} configmap/object-0",
        "show configmap/object-0 --at '20s ago'",
        f"restore --from {url} --dry-run",
        "restore --rehearse --data-dir /var/tmp/rehearsal",
    ):
        output = node.run(f"kvshim {command}")
    assert "--backup" not in output
    node.run("rm -r /var/tmp/rehearsal; systemctl start kvshim k3s")


# -- Mistakes and interruptions


def restore_too_early(lab):
    """It is refused while the others run, and the operator then answers no."""
    lab.notes["moment"] = moment = make_mistake(lab)
    refusal = run(lab, lab[1], restore_to(moment), REFUSED)
    assert re.search(BRINGS_BACK, refusal)
    stops = re.findall(r"on (\S+), stop it: `(.*)`", refusal)
    assert sorted(name for name, _ in stops) == [lab[2].name, lab[3].name]
    for node, (_, stop) in zip(lab.nodes[1:], stops, strict=True):
        run(lab, node, stop)
    (lab.notes["restore"],) = re.findall(r"restore here: `(.*)`", refusal)
    with Session(lab[1], {KEY_QUESTION: "no"}, lab.notes["transcript"]) as shell:
        (start,) = re.findall(r"run `(.*)`", shell.run(lab.notes["restore"], REFUSED))
    for node in lab.nodes[1:]:
        run(lab, node, start.replace("--now", "--now --no-block"))
    lab[1].wait("k3s kubectl get configmap mistake")


def interrupt_restore(lab):
    one, command = lab[1], lab.notes["restore"]
    lab.each(lab.nodes[1:], lambda node: run(lab, node, STOP))
    lab[2].reboot()
    with log_in(lab, one) as shell:
        watching = wording("restore.watching")
        output = shell.interrupt(command, lambda: says(shell.shown, watching), ctrl_c(shell))
        command = repeated(output)
        one.wait("systemctl is-active kvshim || [[ $(systemctl is-active kvshim) = activating ]]")
        assert one.run("systemctl is-enabled k3s kvshim").split() == ["enabled"] * 2
        assert not one.path(UNFINISHED).exists()
        interrupt(shell, command, KILL, UNFINISHED)
        shell.interrupt(command, lambda: one.succeeds(f"ls {KEPT}/*.unfinished"), kill(one))
        with_power_cut(shell, command, "service is running")
    with log_in(lab, one) as shell:
        interrupt(shell, "sudo kvshim setup", CTRL_C, "/var/lib/kvshim/admin.sock")
        assert "add-node" in set_up(lab, shell, "sudo kvshim setup")
    one.run("k3s kubectl get configmap object-0")


def restore_again(lab):
    """Before the others have joined, and to the same moment."""
    lab.notes["joins"] = printed(run(lab, lab[1], lab.notes["restore"]), "join")


def revive_old_cluster(lab):
    """The others are started by mistake, and have a quorum."""
    line = lab.notes["joins"][0]
    lab.each(lab.nodes[1:], lambda node: node.run("systemctl enable --now kvshim"))
    lab[2].wait("[[ $(kvshim status) == *'Writes: yes'* ]]")
    assert says(run(lab, lab[1], lab.notes["restore"], REFUSED), wording("restore.members_run"))
    refusal = run(lab, lab[2], line, REFUSED)
    assert says(refusal, wording("join.old_cluster_runs"))
    assert lab[2].succeeds(f"systemctl is-active kvshim && test ! -e {KEPT}")
    stop, _ = procedure(re.sub("-> 2. ", "-> 2. then ", refusal), "stop it")
    run(lab, lab[3], stop)


def interrupt_joins(lab):
    first, second = lab.notes["joins"]
    other_cluster = re.sub(r"--replace-cluster=\S+", "--replace-cluster=c1", first)
    assert says(run(lab, lab[2], other_cluster, REFUSED), wording("setup.own_cluster"))
    with log_in(lab, lab[2]) as shell:
        interrupt(shell, first, CTRL_C, KEY_QUESTION)
        assert not lab[2].path(KEPT).exists()
        interrupt(shell, first, KILL, KEPT)
        with_power_cut(shell, first, "Joined as member")
    with log_in(lab, lab[2]) as shell:
        set_up(lab, shell, first)
    with log_in(lab, lab[3]) as shell:
        shell.run(first, REFUSED)  # its token is used
        (line,) = printed(run(lab, lab[1], "sudo kvshim add-node"), "join")
        assert "--replace-cluster" in line
        set_up(lab, shell, second)
    check_restored(lab)


def ctrl_c(shell: Session):
    return lambda: shell.press("\x03")


def kill(node: Node):
    return lambda: node.run("kill -KILL $(pgrep --parent $(pgrep --newest --exact sudo))")


def with_power_cut(shell: Session, command: str, words: str) -> None:
    shell.run_until(command, lambda: words in shell.shown)
    shell.node.cut_power()
    shell.node.boot()


# -- Bare machines


def restore_from_copy(lab):
    """The copy is in the user's home. At first, the old cluster still runs."""
    production.check_objects(lab, [lab[1]])
    time.sleep(RPO_SECONDS)
    lab.ledger.allow_loss(time.time() - RPO_SECONDS, float("inf"))
    lab[1].run(f"cp -r {SHARE} /mnt/shared/copy")
    lab.notes["source"] = "~/copy"
    lab.each(lab.nodes[1:], lambda node: node.cut_power())
    for node in lab.nodes[1:]:
        lab.destroy(node)
    lab[1].run("systemctl stop kvshim; kvshim recover --from-this-node --yes")
    lab[1].run("systemctl start kvshim")
    install, join = join_commands(lab)
    two, three = production.add_machines(lab, 2, 3)
    lab.each([two, three], lambda node: run(lab, node, install))
    two.run(f"mv /mnt/shared/copy /home/{USER}; chown -R {USER} /home/{USER}")
    restore = block("production-restore").strip()
    refusal = run(lab, two, f"{restore} --allow-running", REFUSED)
    assert says(refusal, wording("restore.still_sends"))
    assert says(run(lab, two, restore, REFUSED), wording("restore.members_run"))
    assert not two.succeeds("ls /var/lib/kvshim/*.db")

    lab[1].cut_power()
    lab.destroy(lab[1])
    (one,) = production.add_machines(lab, 1)
    run(lab, one, install)
    lab.notes["destination"] = SHARE
    with log_in(lab, two) as shell:
        lines = printed(set_up(lab, shell, restore), "join")
    for node, line in zip((one, three), lines, strict=True):
        with log_in(lab, node) as shell:
            set_up(lab, shell, line)
            assert shell.asked == []
    lab.each(lab.nodes, lambda node: run(lab, node, join.splitlines()[-1].strip()))
    assert "copy" not in two.read("/etc/default/kvshim")


def tell(story: Story, destination: str, *steps) -> None:
    production.tell(story, destination, boot, first_machine, *steps)


@pytest.mark.nightly(part="real-cluster-restore")
def test_restore_bucket(story):
    steps = (go_back_alone, second_and_third, go_back, read_backups_while_stopped)
    tell(story, BUCKET, *steps, check)


@pytest.mark.nightly(part="real-cluster-restore")
def test_restore_share(story):
    tell(story, SHARE, go_back_alone, second_and_third, go_back, restore_from_copy, check)


@pytest.mark.nightly(part="real-cluster-restore")
def test_restore_local(story):
    tell(story, LOCAL, go_back_alone, second_and_third, go_back, check)


@pytest.mark.nightly(part="real-cluster-restore")
def test_restore_interrupted(story):
    def mistakes_and_interruptions(lab):
        """One step, since no API server takes writes in between."""
        for step in (interrupt_restore, restore_again, revive_old_cluster, interrupt_joins):
            step(lab)

    tell(story, LOCAL, second_and_third, restore_too_early, mistakes_and_interruptions, check)
