"""Steps for the Helm chart and the Compose files, in which an empty node joins by itself. Pure."""

from collections.abc import Iterable, Mapping

from kvshim.advice.machine import Machine
from kvshim.advice.pod import ChartPod
from kvshim.base.advice import Step, under


def stop_other_pods(pod: ChartPod, members: Iterable[str] = ()) -> list[Step]:
    """It does not wait for their successors, which a lost volume may keep from starting."""
    others = pod.others(members)
    return [Step(f"stop the nodes of {', '.join(others)}", pod.stop(*others))] if others else []


def continue_from(here: Machine, old_members: Iterable[str] = ()) -> list[Step]:
    """What follows a restore, an import or a recovery; nothing if members are added by hand.

    A majority of old volumes would serve the old cluster behind the same Service.
    """
    if (pod := here.pod) is None:
        other = here.other("any other member")
        steps = [other.stop(), here.start(), other.move_data_aside(), other.start()]
        return steps if here.joins_by_itself else []
    if not (others := pod.others(old_members)):
        return [here.start()]
    delete = Step(
        "delete the other pods' volumes",
        pod.delete_volumes(*others),
        loses="any write that only those volumes have",
    )
    start = Step("start their nodes, which join by themselves", pod.start(*others))
    rejoin = under(f"if {pod.name} now has the data that you need", [delete, start])
    return [*stop_other_pods(pod, others), here.start(), *rejoin]


def raise_replicas(pod: ChartPod | None, reached: Mapping[str, bool | None]) -> list[Step]:
    """The way back from too few replicas, if the member with the highest ordinal is silent.

    A pod cannot see the number of replicas, so the operator decides. `kubectl scale` is only for
    those who have used it: afterwards, Helm 4 refuses the next change of size.
    """
    if pod is None:
        return []
    by_ordinal = {pod.ordinal(name): answers for name, answers in reached.items()}
    last = max((ordinal for ordinal in by_ordinal if ordinal is not None), default=0)
    if not last or by_ordinal[last] is not False:
        return []
    replicas = last + 1 + last % 2  # the chart accepts only odd numbers
    scale = Step("raise them again", pod.scale(replicas))
    return [
        set_replicas(str(replicas)),
        *under("if they were lowered with kubectl instead", [scale]),
    ]


def set_replicas(replicas: str) -> Step:
    """`replicas` is the old number, or a placeholder for it."""
    return Step(
        f"run helm upgrade with --reuse-values --set replicas={replicas}, which brings back the"
        " pods with their data; to shrink, see docs/helm.md#shrink",
        condition=f"if the chart's replicas were lowered from {replicas}",
    )
