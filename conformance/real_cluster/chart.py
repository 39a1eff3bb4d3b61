"""What the stories of the Helm chart share. They print each command that an operator types."""

import json
import shutil
import textwrap

import yaml

from conformance.real_cluster import addons, hosted, kubeadm
from conformance.real_cluster.blocks import block
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.node import CommandFailed
from tests.support.datastore import REPOSITORY
from tests.support.waiting import wait_until

FOLDER = "deploy/helm/kvshim"
SET = f"helm upgrade kvshim {FOLDER} --reuse-values --set"


def control_plane(lab: Lab) -> None:
    """Only the hosted API server's writes count, so the lab's own ledger ends."""
    [node] = kubeadm.stacked(lab, lab.current, count=1)
    lab.ledgers.pop("cluster").stop()
    kubeadm.start_proxy(node)
    node.run(
        "kubectl create namespace tenant; kubectl config set-context --current --namespace tenant;"
        " kubectl label namespace tenant pod-security.kubernetes.io/enforce=restricted"
    )
    addons.install(node)
    shutil.copytree(REPOSITORY / FOLDER, node.path(FOLDER))


def enter(lab: Lab, commands: str) -> str:
    """Type commands, on a terminal if they need one."""
    __tracebackhide__ = True
    print(textwrap.indent(commands.strip(), "    $ "), flush=True)
    if " -it " in commands:
        return lab[1].paste(commands)
    return lab[1].run(commands, 900)


def stop(lab: Lab, number: int) -> None:
    enter(lab, block("helm-stop", {"0": str(number)}))


def start(lab: Lab, number: int) -> None:
    enter(lab, block("helm-start", {"0": str(number)}))


def api_server_flags() -> list[str]:
    return yaml.safe_load(block("helm-api-server"))


def settle(lab: Lab, replicas: int = 3) -> dict[str, str]:
    """Wait until this many pods are ready, and are the only members. Returns their ids."""
    voters = [(f"kvshim-{number}", "voter") for number in range(replicas)]

    def settled():
        pods = hosted.pods(lab[1])
        if len(pods) != replicas or not all(map(hosted.is_ready, pods)):
            return None
        members = json.loads(lab[1].run("kubectl exec kvshim-0 -- kvshim status -o json"))[
            "members"
        ]
        found = sorted((each["name"], each["role"]) for each in members)
        return found == voters and {each["name"]: each["id"] for each in members}

    return wait_until(settled, 240, ignoring=CommandFailed, every=2)


def status_without_quorum(lab: Lab, number: int, expected: str) -> str:
    """Wait until no pod is ready, and this pod's status has the expected text."""
    wait_until(lambda: not any(map(hosted.is_ready, hosted.pods(lab[1]))), 120, every=2)
    command = block("helm-status", {"kvshim-0": f"kvshim-{number}"}).strip()
    return lab[1].wait(f"! {command} >status 2>&1; cat status; grep -qF -- '{expected}' status", 90)
