"""`kvshim setup` moves a running K3s or MicroK8s, on the machines of docs/production.md."""

import re
import time
from pathlib import Path

import pytest

from conformance.distributions.microk8s_stand_in import ARGS
from conformance.distributions.stand_ins import SNAP
from conformance.real_cluster import host, production
from conformance.real_cluster.bare_disk import LEDGER_KUBECONFIG, bare_disk
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import API_SERVERS, Lab
from conformance.real_cluster.microk8s import install_microk8s
from conformance.real_cluster.node import Node
from conformance.real_cluster.production import KEY_QUESTION, LOCAL, SHARE, log_in, printed
from conformance.real_cluster.production_steps import CERTIFIED, entries, join_commands, run, set_up
from conformance.real_cluster.story import Story
from tests.support.messages import says, wording

KUBECTL = {"k3s": "k3s kubectl", "microk8s": "/snap/bin/microk8s kubectl"}
SETTINGS = {"k3s": "/etc/rancher/k3s/config.yaml.d/zz-kvshim.yaml", "microk8s": ARGS}
CERTIFICATE = {"k3s": CERTIFIED, "microk8s": SNAP / "certs/kvshim/client.crt"}
COMMANDS_MAX = {"k3s": (3, 12), "microk8s": (4, 14)}
"""For one machine and for three. Those of MicroK8s include its own installation."""

PAUSED = "/run/paused"
PAUSING_MV = f"""#!/bin/bash
pause() {{
    [[ "$1 ${{*:2}}" != $(cat /run/pause 2> /dev/null) ]] || {{ touch {PAUSED}; exec sleep 600; }}
}}
pause before "$@"; /usr/bin/mv "$@" || exit; pause after "$@"
"""
BEFORE_COMMIT = ["Stopping", "/var/lib/kvshim/kv-import.db", "before *.new *"]
RENAMED = "after *.new *"
AFTER_COMMIT = [
    *("/etc/kvshim/settings.version", "/var/lib/kvshim/raft.db"),
    *("Starting", "Sent ", "before *before-kvshim"),
]
"""Each is a file that appears, words on the screen, or a pattern for a call of `mv`."""


@pytest.fixture
def disk() -> Path:
    host.require()
    return bare_disk()


def write(lab: Lab, node: Node) -> None:
    """Create an object, and read all earlier ones. kine does not sync its writes."""
    names, kubectl = lab.notes.setdefault("objects", []), KUBECTL[lab.notes["kind"]]
    names.append(name := f"object-{len(names)}")
    node.wait(f"{kubectl} get configmap {name} || {kubectl} create configmap {name}")
    node.run(f"{kubectl} get configmaps {' '.join(names)}")
    node.run("find /var/lib/rancher /var/snap -name 'state.db*' -exec sync {} + || true")


def commands(lab: Lab) -> int:
    return len(lab.notes["transcript"]) + lab.notes.get("snap commands", 0)


def add_microk8s(lab: Lab, node: Node) -> None:
    install_microk8s(node)
    lab.notes["snap commands"] = lab.notes.get("snap commands", 0) + 1


# -- Steps


def own_store(lab):
    (node,) = production.add_machines(lab, 1)
    if lab.notes["kind"] == "k3s":
        node.run("curl -sfL https://get.k3s.io | sh -")
    else:
        add_microk8s(lab, node)
    write(lab, node)
    run(lab, node, entries(block("production-move"))[0])
    node.run("sync")


def move(lab):
    """The ledger uses only this server: a further MicroK8s first serves a cluster of its own."""
    lab.start_ledger(lab[1].read(LEDGER_KUBECONFIG), servers=API_SERVERS[:1]).wait_for_write()
    with log_in(lab, lab[1]) as shell:
        said = set_up(lab, shell, entries(block("production-move"))[1])
    assert says(said, wording("setup.move_done"))
    assert says(said, wording("setup.api_was_down"))
    print(f"{commands(lab)} commands.", *re.findall(r"The API was down.*", said))
    assert commands(lab) <= COMMANDS_MAX[lab.notes["kind"]][0]
    write(lab, lab[1])


def grow(lab):
    is_k3s = lab.notes["kind"] == "k3s"
    token = is_k3s and run(lab, lab[1], "sudo cat /var/lib/rancher/k3s/server/token")
    lab.notes["token"] = token or ""
    if is_k3s:
        run(lab, lab[1], "k3s --version")
    for node in production.add_machines(lab, 2, 3):
        if not is_k3s:
            add_microk8s(lab, node)
        (line,) = printed(run(lab, lab[1], block("production-add").strip()), "join")
        install, join = join_commands(lab, line)
        with log_in(lab, node) as shell:
            shell.run(install)
            set_up(lab, shell, join if is_k3s else line)
        write(lab, node)
    print(f"{commands(lab)} commands.")
    assert commands(lab) <= COMMANDS_MAX[lab.notes["kind"]][1]


def check(lab):
    for node in lab.nodes:
        node.wait("kvshim status --check", 60)
        node.run("kvshim migrate check")
        node.run("grep -E '^ETCD_INITIAL_CLUSTER_STATE=.?existing' /etc/default/kvshim")
    if len(lab.nodes) == 3:
        assert "3 of 3 reached, 1 may fail" in lab[1].run("kvshim status")


def reboot(lab):
    lab[1].reboot()
    write(lab, lab[1])


def interrupted_moves(lab):
    node, kind, command = lab[1], lab.notes["kind"], entries(block("production-move"))[1]
    node.run("install -m 755 /dev/stdin /usr/local/bin/mv; sync", input=PAUSING_MV)
    for point in (KEY_QUESTION, *BEFORE_COMMIT, RENAMED, *AFTER_COMMIT):
        said = interrupt(lab, node, command, point)
        assert "Traceback" not in said
        is_switched = node.succeeds(f"grep -r 127.0.0.1:2379 {SETTINGS[kind]}")
        if point != RENAMED:  # a power cut may undo that, until it is synced
            assert is_switched == (point in AFTER_COMMIT)
        if is_switched and not lab.notes["cuts power"]:
            assert says(said, wording("procedure.unfinished"))
        if is_switched and not node.succeeds(f"ls {CERTIFICATE[kind]}"):
            time.sleep(10)
            assert node.succeeds("s=$(kvshim status 2>&1) || [[ $s = *'kvshim setup'* ]]")
            assert not node.succeeds(f"{KUBECTL[kind]} get --raw=/readyz")
        elif point not in AFTER_COMMIT[:3] or lab.notes["cuts power"]:
            write(lab, node)
    with log_in(lab, node) as shell:
        said = shell.run(command, codes=(0, 5))
    assert says(said, wording("setup.move_done"))
    # Three power cuts in a row deserve their warning, until a clean stop.
    assert said.splitlines()[-1].startswith("OK") or "keeps crashing" in said
    write(lab, node)


def interrupt(lab: Lab, node: Node, command: str, point: str) -> str:
    node.run(f"rm -f {PAUSED}; cat > /run/pause", input=point if "*" in point else "")
    with log_in(lab, node) as shell:

        def is_there() -> bool:
            if "*" in point or point.startswith("/"):
                return node.path(PAUSED if "*" in point else point).exists()
            return point in shell.shown

        if point.endswith("kv-import.db"):  # the last one may have left its draft
            node.run(f"rm -f {point}*")
        if not lab.notes["cuts power"]:
            said = shell.interrupt(command, is_there, lambda: shell.press("\x03"))
            node.run("rm /run/pause")
            return said
        shell.run_until(command, is_there)
        said = shell.shown
        node.cut_power()
        node.boot()
        return said


def tell(story: Story, kind: str, destination: str, *steps) -> None:
    story.lab.notes["kind"] = kind
    production.tell(story, destination, own_store, *steps)


@pytest.mark.nightly(part="real-cluster-move")
def test_move_k3s(story):
    tell(story, "k3s", SHARE, move, grow, check)


@pytest.mark.nightly(part="real-cluster-move")
def test_move_microk8s(story):
    tell(story, "microk8s", SHARE, move, reboot, grow, check)


@pytest.mark.parametrize("kind", KUBECTL)
@pytest.mark.parametrize("how", ["ctrl-c", "power-cut"])
@pytest.mark.nightly(part="real-cluster-move")
def test_move_interrupted(story, kind, how):
    story.lab.notes["cuts power"] = how == "power-cut"
    tell(story, kind, LOCAL if how == "ctrl-c" else SHARE, interrupted_moves, reboot, check)
