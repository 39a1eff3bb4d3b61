"""The steps that remove or replace a member. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from kvshim.advice.machine import Machine
from kvshim.advice.rejoining import JoinMethod, add_again
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step
from kvshim.base.text import member_argument, name_or_id, shell
from kvshim.base.types import HEALTH_SECONDS

IF_COPY: Final = Step(
    "stop that member, and start it on its original machine and disk",
    condition="if a member runs on a copy of its machine or disk",
)
"""The only end of a fork that discards neither data directory."""


def only_on(name: str) -> str:
    """What a cluster loses with the data of one member."""
    return f"any write that only {name} has"


def any_voter(here: Machine) -> Machine:
    """Where the member list is changed, in advice that may be read on any member."""
    return here.other("a working voter")


def remove_step(name: str, member_id: int, here: Machine, condition: str) -> Step:
    """A removed member can never return with its data."""
    shown = name_or_id(name, member_id)
    command = f"kvshim remove-node {member_argument(name, member_id)}"
    return Step(
        f"remove {shown}", command, any_voter(here), condition, only_on(shown), Needs.RUNNING_NODE
    )


@dataclass(frozen=True, slots=True)
class MemberReplacement:
    """Gives up the data of the member on `machine`. The others, such as `voter`, have a quorum."""

    member_id: int
    name: str
    machine: Machine
    voter: Machine

    def steps(self, peer_urls: Sequence[str], *, has_own_ca: bool) -> list[Step]:
        """For a stopped member, in either kind of cluster."""
        return [self.by_token()] if has_own_ca else self.by_etcdctl(peer_urls)

    def by_token(self) -> Step:
        """In a cluster with its own CA. `kvshim join` moves the member's old files aside."""
        where = self.machine.name or "this machine"
        text = f"print the command that replaces {self._shown}, and run that on {where}"
        command = f"kvshim add-node --replace {member_argument(self.name, self.member_id)}"
        if self.voter.data_dir:
            command += f" --data-dir {shell(self.voter.data_dir)}"
        return replace(self._on_voter(text, command), loses=only_on(self._shown))

    def by_etcdctl(self, peer_urls: Sequence[str]) -> list[Step]:
        """In a cluster that was formed by flags. With `auto`, an empty node replaces its member."""
        machine, name = self.machine, self._shown
        add = add_again(machine, self.voter, JoinMethod.BY_FLAGS, name, ",".join(peer_urls))
        if machine.joins_by_itself:
            return [self.move_aside(), *add]
        command = self.voter.etcdctl("member", "remove", f"{self.member_id:x}")
        remove = replace(self._on_voter(f"remove {name}", command), loses=only_on(name))
        if machine.runner is not Runner.KUBEADM:  # whose step waits by itself
            # An addition is refused while connections are new.
            wait = f"sleep {HEALTH_SECONDS + 1:.0f}"
            add.insert(0, Step("wait until the cluster accepts a new member", wait))
        return [remove, self.move_aside(), *add]

    def move_aside(self) -> Step:
        """Even where the files are kept, the cluster never gets their writes."""
        return replace(self.machine.move_data_aside(), loses=only_on(self._shown))

    @property
    def _shown(self) -> str:
        return name_or_id(self.name, self.member_id)

    def _on_voter(self, text: str, command: str) -> Step:
        return Step(text, command, self.voter, needs=Needs.RUNNING_NODE)
