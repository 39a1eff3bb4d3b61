"""The table of how a shell, the service, a container, a pod and kubeadm do each procedure. Pure.

A new runner needs a name in `Runner`, a row in `RUNNERS`, and a test in `detection.own_runner`.
`Machine` fills in the commands' fields, such as {data_dir}. In `RAISE_QUOTA`, {flag} stands for
--quota-backend-bytes={quota}.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from kvshim.base.advice import Needs, Procedure


class Runner(StrEnum):
    """What starts and stops a node. `SHELL` also stands for whatever kvshim does not know."""

    SHELL = "shell"
    SERVICE = "service"
    CONTAINER = "container"
    KUBEADM = "kubeadm"


@dataclass(frozen=True, slots=True)
class Way:
    """One runner's step for one procedure. The fields mean the same as in `Step`."""

    text: str
    command: str = ""
    loses: str = ""


@dataclass(frozen=True, slots=True)
class Wrapper:
    """How a command reaches the node or its files."""

    clause: str = ""
    """Says where the command runs."""
    prefix: str = ""
    """Stands in front of the command."""


@dataclass(frozen=True, slots=True)
class Row:
    """All that advice knows about one runner."""

    ways: Mapping[Procedure, Way]
    wrappers: Mapping[Needs, Wrapper] = field(default_factory=dict)
    etcdctl_options: Sequence[str] = ()
    has_coreutils: bool = True
    """The images have Python, but no `rm` or `mv`."""


# Without the other members, nothing else keeps a node from beginning a cluster on an empty disk.
_AS_ONLY_MEMBER: Final = (
    "remove any other members from --initial-cluster, set --initial-cluster-state=existing, and "
)
# The directory may be a mount point, so only its files move.
_MOVE_FILES: Final = Way(
    "move the files of the data directory aside",
    'old=$(mktemp -d {old_dir}) && mv {data_dir}/* "$old"',
)

# The same folders as in docs/kubeadm.md. A node of an external etcd has no API server.
_STOP_STATIC_PODS: Final = (
    "(cd /etc/kubernetes && mkdir -p stopped patches &&"
    " for pod in kube-apiserver kube-controller-manager kube-scheduler etcd;"
    " do [ ! -e manifests/$pod.yaml ] || mv manifests/$pod.yaml stopped/; done) &&"
    " timeout 300 sh -c 'while pgrep -x etcd || pgrep -x kube-apiserver; do sleep 1; done'"
    " > /dev/null"
)
_START_STATIC_PODS: Final = "mv /etc/kubernetes/stopped/*.yaml /etc/kubernetes/manifests/"
_LIST_ONLY_THIS_MEMBER: Final = (
    r'sed -i -E "s/(--initial-cluster=)(.*,)?($(hostname)=[^,]*).*/\1\3/"'
    " /etc/kubernetes/stopped/etcd.yaml"
)

RUNNERS: Final = {
    Runner.SHELL: Row(
        {
            Procedure.STOP: Way("stop the node"),
            Procedure.KEEP_STOPPED: Way("keep the node stopped"),
            Procedure.START: Way("start the node"),
            Procedure.START_ALONE: Way(_AS_ONLY_MEMBER + "start the node"),
            Procedure.MOVE_DATA_ASIDE: _MOVE_FILES,
            Procedure.RAISE_QUOTA: Way("restart the members one at a time with {flag}"),
        }
    ),
    Runner.SERVICE: Row(
        {
            Procedure.STOP: Way("stop the node", "systemctl stop kvshim"),
            Procedure.KEEP_STOPPED: Way("keep the node stopped", "systemctl stop kvshim"),
            Procedure.START: Way("start the node", "systemctl start kvshim"),
            Procedure.START_ALONE: Way(
                _AS_ONLY_MEMBER + "start the node", "systemctl start kvshim"
            ),
            Procedure.MOVE_DATA_ASIDE: _MOVE_FILES,
            Procedure.RAISE_QUOTA: Way(
                "raise the quota on one member at a time, which restarts it with its other"
                " settings",
                "kvshim install-service {flag}",
            ),
        },
    ),
    # A process cannot see its container's name, image or engine, so those are described in words.
    Runner.CONTAINER: Row(
        {
            Procedure.STOP: Way("stop the node's container"),
            Procedure.KEEP_STOPPED: Way("stop the node's container"),
            Procedure.START: Way("start the node's container"),
            Procedure.START_ALONE: Way(_AS_ONLY_MEMBER + "start the node's container"),
            Procedure.MOVE_DATA_ASIDE: Way(
                "keep the node's volume, and give its container an empty one"
            ),
            Procedure.RAISE_QUOTA: Way(
                "recreate the members' containers one at a time, on the same volumes, with {flag}"
            ),
        },
        {
            Needs.RUNNING_NODE: Wrapper(", in the node's container (exec -it)"),
            Needs.STOPPED_NODE: Wrapper(
                ", in a new container with the node's image, volumes, network and variables"
                " (run --rm -it --entrypoint='')"
            ),
        },
        has_coreutils=False,
    ),
    Runner.KUBEADM: Row(
        {
            Procedure.STOP: Way("stop the control plane's static pods", _STOP_STATIC_PODS),
            Procedure.KEEP_STOPPED: Way("stop the control plane's static pods", _STOP_STATIC_PODS),
            Procedure.START: Way("start the control plane's static pods", _START_STATIC_PODS),
            Procedure.START_ALONE: Way(
                "start the control plane's static pods",
                f"{_LIST_ONLY_THIS_MEMBER} && {_START_STATIC_PODS}",
            ),
            Procedure.MOVE_DATA_ASIDE: _MOVE_FILES,
            Procedure.RAISE_QUOTA: Way(
                "edit /etc/kubernetes/manifests/etcd.yaml on one node at a time, and set {flag}"
            ),
        },
        {
            Needs.RUNNING_NODE: Wrapper(
                prefix='kubectl -n kube-system exec -it "etcd-$(hostname)" -- '
            ),
            Needs.STOPPED_NODE: Wrapper(
                ", with etcd-run from docs/kubeadm.md#install-etcd-run", "etcd-run "
            ),
        },
        etcdctl_options=(
            "--cacert=/etc/kubernetes/pki/etcd/ca.crt",
            "--cert=/etc/kubernetes/pki/etcd/server.crt",
            "--key=/etc/kubernetes/pki/etcd/server.key",
        ),
    ),
}

POD: Final = Row(
    {
        Procedure.STOP: Way("stop the node", "{stop_pod} && {wait_for_pod}"),
        Procedure.KEEP_STOPPED: Way("keep the node stopped"),
        Procedure.START: Way("start the node", "{start_pod}"),
        Procedure.START_ALONE: Way("start the node", "{start_pod}"),
        Procedure.MOVE_DATA_ASIDE: Way(
            "delete the pod's volume",
            "{delete_volume} && {wait_for_pod}",
            loses="any write that only this volume has",
        ),
        Procedure.RAISE_QUOTA: Way(
            "run helm upgrade with the value env.ETCD_QUOTA_BACKEND_BYTES={quota}"
        ),
    },
    {Needs.RUNNING_NODE: Wrapper(prefix="{exec} "), Needs.STOPPED_NODE: Wrapper(prefix="{exec} ")},
    has_coreutils=False,
)
"""The row for a container of the Helm chart. Members report its runner as `CONTAINER`."""
