"""Advice about Kubernetes' control plane, on machines that `kvshim setup` has made. Pure."""

from dataclasses import dataclass
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.base.advice import Step
from kvshim.base.text import shell
from kvshim.config.model import SetupFor


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """What runs a distribution's API server."""

    name: str
    unit: str
    stop: str = "systemctl stop {unit}"
    start: str = "systemctl start {unit}"


CONTROL_PLANES: Final = {
    SetupFor.K3S: ControlPlane("K3s", "k3s"),
    SetupFor.K0S: ControlPlane("k0s", "k0scontroller"),
    SetupFor.MICROK8S: ControlPlane("MicroK8s", "snap.microk8s.daemon-kubelite"),
    SetupFor.KUBEADM: ControlPlane(
        "the static pod kube-apiserver",
        "kubelet",
        "mv /etc/kubernetes/manifests/kube-apiserver.yaml /etc/kubernetes/",
        "mv /etc/kubernetes/kube-apiserver.yaml /etc/kubernetes/manifests/",
    ),
}


def stop_api_server(kind: SetupFor, member: str) -> list[Step]:
    """For a member that serves no clients while others do. Kubelets leave only a closed port."""
    if (plane := CONTROL_PLANES.get(kind)) is None:
        return []
    there = Machine(name=member)
    stop = f"stop {plane.name}, since the API server there keeps its port and hangs every write"
    start = f"start {plane.name} again once that member serves"
    return [
        Step(stop, plane.stop.format(unit=plane.unit), there),
        Step(start, plane.start.format(unit=plane.unit), there),
    ]


def bring_back_kubernetes(kind: SetupFor) -> list[Step]:
    """For a cluster that Kubernetes has stopped writing to."""
    plane = CONTROL_PLANES[kind]
    return [
        Step(
            f"on each machine, check that {plane.name} runs and uses kvshim, and read the log",
            shell("journalctl", "-u", plane.unit, "-n", "50"),
        ),
        Step("ignore this", condition="if you have stopped it on purpose"),
        Step(
            "turn this warning off, on one member at a time",
            "kvshim setup --kubernetes-down-after=0",
            condition="if you often stop it",
        ),
    ]
