"""The steps that add a machine to a cluster again, with an empty directory. Pure."""

from dataclasses import replace
from enum import Enum, auto
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, under
from kvshim.config.model import Config

_PEER_FLAGS: Final = "--peer-cert-file, --peer-auto-tls or an http:// peer URL"
_REJOIN_BY_KUBEADM: Final = (
    # kubeadm gives up at once while the first node's API server is still starting.
    "timeout --foreground 600 sh -c 'until kubectl --kubeconfig /etc/kubernetes/admin.conf"
    " --request-timeout 5s -n kube-system get configmap kubeadm-config; do sleep 2; done' &&"
    " kubeadm join phase etcd-join --control-plane --patches /etc/kubernetes/patches"
    " --apiserver-advertise-address"
    " \"$(sed -n 's/.*--advertise-address=//p' /etc/kubernetes/stopped/kube-apiserver.yaml)\" &&"
    " ls /etc/kubernetes/manifests/etcd.yaml &&"
    " mv /etc/kubernetes/stopped/kube-*.yaml /etc/kubernetes/manifests/"
)
_KUBEADM_DATA: Final = "/var/lib/etcd"
_HAS_STOPPED_MEMBER: Final = (
    f"[ -e {_KUBEADM_DATA}/member.json ] && [ ! -e /etc/kubernetes/manifests/etcd.yaml ]"
)


class JoinMethod(Enum):
    """How a cluster gets members.

    Without peer flags it has its own CA. `member add` then costs it its quorum: the new member
    counts as a voter, but can never connect.
    """

    BY_FLAGS = auto()
    BY_TOKEN = auto()
    UNKNOWN = auto()

    @classmethod
    def of(cls, config: Config) -> JoinMethod:
        """The method of a cluster whose first node has these flags."""
        urls = config.initial_advertise_peer_urls if config.advertise_peer_urls_given else ()
        has_flags = config.peers_by_flags or not all(url.tls for url in urls)
        return cls.BY_FLAGS if has_flags else cls.BY_TOKEN


def add_again(
    machine: Machine, voter: Machine, method: JoinMethod, name: str = "NAME", urls: str = "URL"
) -> list[Step]:
    """Add a stopped node whose data was moved aside. The cluster is changed on `voter`."""
    if machine.runner is Runner.KUBEADM:
        return [_by_kubeadm(machine)]
    if machine.joins_by_itself:
        return [machine.start()]
    add = voter.etcdctl("member", "add", name, f"--peer-urls={urls}")
    by_flags = [
        Step("add the new member", add, voter, needs=Needs.RUNNING_NODE),
        Step("start the node with the printed settings", machine=machine),
    ]
    run = "run the join command, with --install-service or the node's usual flags"
    by_token = [
        Step("print a join command", voter.kvshim("add-node"), voter, needs=Needs.RUNNING_NODE),
        Step(run, machine=machine),
    ]
    if method is JoinMethod.UNKNOWN:
        return [
            *under(f"if the nodes run with {_PEER_FLAGS}", by_flags),
            *under("if they run without such flags, as after kvshim join", by_token),
        ]
    return by_flags if method is JoinMethod.BY_FLAGS else by_token


def add_others(here: Machine, method: JoinMethod) -> list[Step]:
    """Add the old members to the new cluster that a command has made here.

    Nothing is known of their machines. Their directories may hold the only copy of some writes.
    """
    keep = Step("stop its node, and move its data directory aside")
    add = add_again(Machine(name="that machine"), replace(here, name="this node"), method)
    return under("for each other machine in turn", [keep, *add])


def _by_kubeadm(machine: Machine) -> Step:
    text = "wait for an API server, add the member, and start the control plane"
    command = _REJOIN_BY_KUBEADM
    if machine.data_dir not in ("", _KUBEADM_DATA):
        # After a restore into a new folder, kubeadm's manifest leads back to the old data.
        move = Machine(_KUBEADM_DATA).move_data_aside().command
        text = f"move any old member in {_KUBEADM_DATA} aside, {text}"
        command = f"if {_HAS_STOPPED_MEMBER}; then {move}; fi && {command}"
    return Step(text, command, machine)
