"""Steps for a data directory that holds, or has held, etcd's folder `member`. Pure."""

from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.advice.rejoining import JoinMethod, add_again
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, under
from kvshim.base.text import shell

MEMBER_OPTION: Final = "--member"
SET_ASIDE_OPTION: Final = "--set-aside"


def convert(machine: Machine, *options: str, loses: str = "") -> Step:
    """The command refuses, with further steps, wherever there is a choice to make."""
    command = machine.kvshim("import", machine.data_dir, *options)
    text = "convert etcd's data in place, which keeps its files"
    return Step(text, command, machine, loses=loses, needs=Needs.STOPPED_NODE)


def set_aside(machine: Machine) -> list[Step]:
    """Start without etcd's data. The image has no `mv`."""
    command = machine.kvshim("import", SET_ASIDE_OPTION)
    rename = Step("rename etcd's folder", command, machine, needs=Needs.STOPPED_NODE)
    return [rename, machine.start()]


def join_empty(
    machine: Machine, joining: JoinMethod, name: str = "NAME", peer_urls: str = "URL"
) -> list[Step]:
    """Add a stopped node to the cluster that has the converted data."""
    first = replace(machine, name="the member with the converted data")
    return [machine.move_data_aside(), *add_again(machine, first, joining, name, peer_urls)]


def stop_others(here: Machine) -> Step:
    """Whether they run etcd or kvshim."""
    return replace(here, name="every other member").stop()


def join_others(here: Machine, joining: JoinMethod) -> list[Step]:
    """`join_empty` for stopped members whose names and addresses are unknown."""
    each = replace(here, name="each other member in turn that has not joined yet")
    return join_empty(each, joining)


def way_back(here: Machine, kept: Path) -> list[Step]:
    """Return to etcd on the folder that a conversion has kept."""
    command = shell("mv", "-T", kept.absolute(), kept.absolute().with_name("member"))
    rename = Step(
        f"rename {kept.name} in the data directory to member",
        "" if here.runner is Runner.CONTAINER else command,
        loses="all writes since the conversion",
    )
    start = Step("start etcd in kvshim's place; without that folder it would start empty")
    return [
        Step(
            "follow docs/migrating.md#going-back",
            condition="if you ever go back to etcd, and need all writes or have several members",
        ),
        *under("if you go back to etcd's data as it was", [here.stop(), rename, start]),
    ]
