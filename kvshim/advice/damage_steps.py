"""What the operator can do about lost or damaged data that kvshim cannot replace. Pure."""

from dataclasses import replace
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, under
from kvshim.base.text import format_size

DAMAGED_ROWS: Final = "old revisions, and any damaged keys, which the command lists before it asks"

GIVE_UP_VALUE: Final = Step(
    "follow docs/recovery.md#a-damaged-value",
    condition="if there is no intact copy",
    loses="the damaged value, and all earlier revisions",
)

MOUNT_DISK: Final = Step(
    "mount it, and restart the node", condition="if the data directory's disk is not mounted"
)

MAKE_SPACE: Final = (
    Step("make space (docs/recovery.md#not-enough-space), and repeat this command"),
    replace(GIVE_UP_VALUE, condition="if there is none, and the running node names a damaged key"),
)


def find_newest_data(machine: Machine) -> list[Step]:
    """Compare the members and the backups, which changes nothing."""
    text = "find the newest data, and follow the advice that this prints"
    compare = Step(text, machine.kvshim("recover"), machine, needs=Needs.STOPPED_NODE)
    return [machine.stop(), compare]


def make_room_for_copy(machine: Machine, store_bytes: int) -> list[Step]:
    """One step, and then its alternative. A join would keep the old files on the same disk."""
    size = format_size(store_bytes)
    free = f"free up space for a second store of {size} on that disk, and kvshim tries again"
    move = "move all files of the data directory to a larger disk, and mount that at the same path"
    if machine.pod:
        return [Step(free), Step("enlarge the pod's volume", machine=machine)]
    return [Step(free), machine.stop(), Step(move, machine=machine), machine.start()]


def start_empty(machine: Machine) -> list[Step]:
    """The last resort. The flags of a node that has run may forbid a new cluster."""
    condition = "if no copy of the data is left anywhere"
    loses = "all data of the old cluster, including its users"
    if machine.pod:
        text = "install the chart again, with new volumes and an empty backup destination"
        return [Step(text, condition=condition, loses=loses)]
    text = (
        "start an empty cluster: start the node without --initial-cluster-state=existing, other"
        " members in --initial-cluster, or peer flags that kvshim has printed"
    )
    others = "move each one's data directory aside, and add it as a new node"
    steps = [
        machine.stop(),
        Step("also stop any other members"),
        Step("move any files of the data directory aside", machine=machine),
        Step(text, machine=machine, loses=loses),
        Step("set --initial-cluster-state=existing for its later starts", machine=machine),
        Step(f"for any other machines, {others}"),
    ]
    return under(condition, steps)


def salvage_store(machine: Machine, loses: str) -> list[Step]:
    """Build a new store from the readable rows. The command shows what is lost, and asks.

    It overrides newer data, so with other members or backups advise `find_newest_data` first.
    """
    recover = Step(
        "rebuild the store from its readable rows",
        machine.kvshim("recover", "--from-this-node", "--accept-data-loss"),
        machine,
        loses=loses,
        needs=Needs.STOPPED_NODE,
    )
    return [machine.stop(), recover, machine.start()]


def give_up_history(machine: Machine, revision: int) -> list[Step]:
    """Remove damaged versions that were replaced up to `revision`. This needs no free space."""
    disarm, compact = machine.etcdctl("alarm", "disarm"), machine.etcdctl("compact", str(revision))
    loses, needs = "earlier revisions, but no current value", Needs.RUNNING_NODE
    return [
        Step("clear the alarm", disarm, machine, needs=needs),
        Step("remove the damaged old version", compact, machine, loses=loses, needs=needs),
    ]


def salvage_with_members(machine: Machine) -> list[Step]:
    """Make a new cluster of a damaged member. The others run meanwhile, to give what it lacks."""
    loses = "what the command lists, and any writes that this node lacks"
    stop, recover, start = salvage_store(machine, loses)
    stop = replace(stop, text=f"{stop.text}, and keep the other members running")
    if machine.pod:
        return [stop, recover, Step("follow the steps that this command prints")]
    return [
        stop,
        recover,
        Step("stop the other members"),
        start,
        Step("add the others again, as that command says"),
    ]
