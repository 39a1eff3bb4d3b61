"""The first day of docs/production.md, with which its stories and those of a restore begin."""

import re
import signal

from conformance.distributions.k3s_bootstrap import TOKEN
from conformance.real_cluster import production
from conformance.real_cluster.bare_disk import LEDGER_KUBECONFIG
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import API_SERVERS, Lab
from conformance.real_cluster.node import Node
from conformance.real_cluster.production import (
    BACKUP_KEY,
    BACKUPS_QUESTION,
    BUCKET,
    CERTIFICATES,
    KEY_QUESTION,
    LOCAL,
    S3_QUESTIONS,
    SHARE,
    TOKEN_QUESTION,
    URL_QUESTIONS,
    log_in,
    outside,
    printed,
)
from conformance.real_cluster.session import Session
from tests.support.waiting import wait_until

RPO_SECONDS = 10
JOIN_LINE = "10.0.0.1:2380#…"
QUESTIONS = {
    BUCKET: [BACKUPS_QUESTION, *S3_QUESTIONS, KEY_QUESTION, *URL_QUESTIONS],
    SHARE: [BACKUPS_QUESTION, KEY_QUESTION, *URL_QUESTIONS],
    LOCAL: [BACKUPS_QUESTION, *URL_QUESTIONS],
}

CTRL_C, KILL = signal.SIGINT, signal.SIGKILL
KEY, URLS = "/etc/kvshim/backup.key", "/etc/kvshim/notify.urls"
JOINED, STARTED = "/var/lib/kvshim/joined.json", "/var/lib/kvshim/raft.db"
CERTIFIED = f"{CERTIFICATES}/client.crt"
INTERRUPTS = {
    (SHARE, 1): [(CTRL_C, KEY_QUESTION), (KILL, KEY), (CTRL_C, STARTED), (KILL, CERTIFIED)],
    (SHARE, 2): [(KILL, JOINED), (CTRL_C, STARTED), (KILL, CERTIFIED)],
    (LOCAL, 1): [(KILL, STARTED), (CTRL_C, CERTIFIED)],
    (LOCAL, 3): [(CTRL_C, URLS), (KILL, STARTED)],
}
"""By destination and machine: each signal, with the file or the question that it waits for."""


def interrupt(shell: Session, command: str, number: int, point: str) -> None:
    node = shell.node

    def is_there() -> bool:
        return node.path(point).exists() if point.startswith("/") else shell.asks(point)

    def send() -> None:
        if number == CTRL_C:
            shell.press("\x03")
        else:  # the child of sudo
            node.run("kill -KILL $(pgrep --parent $(pgrep --newest --exact sudo))")

    assert "Traceback" not in shell.interrupt(command, is_there, send)


def set_up(lab: Lab, shell: Session, command: str) -> str:
    """Run `setup` or a join, which must end well, and must have sent a test message."""
    receiver = outside(lab).receiver
    before = len(receiver.of("test", shell.node.name))
    output = shell.run(command)
    assert re.search(r"(?m)^OK\b", output), output
    assert len(receiver.of("test", shell.node.name)) > before, receiver.messages
    return output


def set_up_despite_interrupts(lab: Lab, shell: Session, command: str) -> str:
    """The operator keeps the key that was shown last."""
    interrupts = INTERRUPTS.get((lab.notes["destination"], shell.node.number), [])
    for number, point in interrupts:
        interrupt(shell, command, number, point)
        keep_key(lab, shell)
        assert not shell.node.succeeds("command -v k3s")
    output = set_up(lab, shell, command)
    keep_key(lab, shell)
    if " join " in command:
        assert shell.asked == [TOKEN_QUESTION] * (lab.notes["destination"] == LOCAL)
    elif not interrupts:
        assert shell.asked == QUESTIONS[lab.notes["destination"]]
    return output


def keep_key(lab: Lab, shell: Session) -> None:
    for key in BACKUP_KEY.findall(shell.shown):
        lab.notes["key"] = key


def join_commands(lab: Lab, line: str = "sudo kvshim join …") -> list[str]:
    """With K3s's installer. The stand-in has only one version."""
    values = {JOIN_LINE: line.removeprefix("sudo kvshim join ")}
    install, join = entries(block("production-join", values))
    return [install, f"{join} &&\n  curl -sfL https://get.k3s.io | sh -"]


def entries(text: str) -> list[str]:
    """What the operator enters at each prompt: a line that ends in && continues."""
    return re.split(r"(?<!&&)\n", text.strip())


# -- Steps


def boot(lab):
    """On the second, another user has the uid that the package gives to kvshim on the others."""
    production.add_machines(lab, 1, 2, 3)
    lab[2].run("echo 'u other -' | systemd-sysusers -")


def first_machine(lab):
    install, setup = entries(block("production-first"))
    with log_in(lab, lab[1]) as shell:
        shell.run(install)
        set_up_despite_interrupts(lab, shell, setup)
    lab.notes["token"] = lab[1].read(str(TOKEN)).strip()
    lab.start_ledger(lab[1].read(LEDGER_KUBECONFIG), servers=API_SERVERS[:3])


def second_and_third(lab):
    uids = set()
    for node in (lab[2], lab[3]):
        with log_in(lab, lab[1]) as shell:
            (line,) = printed(shell.run(block("production-add").strip()), "join")
        lab.notes.setdefault("join lines", []).append(line)
        install, join = join_commands(lab, line)
        with log_in(lab, node) as shell:
            shell.run(install)
            uids.add(node.run("id -u kvshim"))
            set_up_despite_interrupts(lab, shell, join)
    assert len(uids) == 2, "the package must have chosen different uids"


def check(lab):
    production.check_cluster(lab)
    production.check_secrets(lab)
    wait_until(lambda: outside(lab).receiver.heartbeats, 90)
    for node in lab.nodes:  # or an empty disk would begin a second cluster
        assert node.succeeds("grep -E '^ETCD_INITIAL_CLUSTER_STATE=.?existing' /etc/default/kvshim")


def run(lab: Lab, node: Node, command: str, codes=(0,)) -> str:
    with log_in(lab, node) as shell:
        return shell.run(command, codes)
