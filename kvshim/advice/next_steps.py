"""What follows `recover`, `restore` and `import` where the node is not started by hand."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from kvshim.advice import detection
from kvshim.advice.machine import Machine
from kvshim.advice.pod_steps import continue_from
from kvshim.advice.rejoining import JoinMethod, add_again
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, printed, under


@dataclass(frozen=True, slots=True)
class NextSteps:
    """The lines that a command prints first. They are empty for a node that is started by hand."""

    lines: Sequence[str] = ()
    is_complete: bool = False
    """If not, the command goes on to say how to start the node by hand."""


def next_steps(
    here: Machine,
    old_members: Iterable[str] = (),
    *,
    is_import: bool = False,
    rules_out_kubeadm: bool = False,
) -> NextSteps:
    """The steps for the chart, for nodes that join by themselves, or for kubeadm.

    `rules_out_kubeadm`: the data or the command's flags show that no static pod starts the node.
    """
    if steps := continue_from(here, old_members):
        return NextSteps(["Next:", *printed(steps)], is_complete=True)
    if rules_out_kubeadm or not detection.may_be_kubeadm(here):
        return NextSteps()
    lines = _for_kubeadm(replace(here, runner=Runner.KUBEADM), is_import=is_import)
    if here.runner is Runner.KUBEADM:
        return NextSteps(lines, is_complete=True)
    return NextSteps([*lines, "If kubeadm does not manage this node:"])


def _for_kubeadm(here: Machine, *, is_import: bool) -> list[str]:
    if is_import:  # the old manifest would start etcd on the data
        page = "migrating.md"
        first = [Step("let kubeadm write and start the static pod for kvshim, as that page says")]
    else:
        page = "kubeadm.md"
        first = [
            *under("if this node has run the control plane before", [here.start_alone()]),
            Step("run kubeadm init as that page says", condition="if it is a new machine"),
        ]
    other = replace(here, name="that node")
    rejoin = [other.stop(), other.move_data_aside(), *add_again(other, here, JoinMethod.BY_FLAGS)]
    return [
        "Do not repeat this command on the other nodes: each would become a separate cluster.",
        f"{detection.KUBEADM_CA} exists, so these are the steps for kubeadm (docs/{page}):",
        *printed([*first, *under("for each other control plane node in turn", rejoin)]),
    ]
