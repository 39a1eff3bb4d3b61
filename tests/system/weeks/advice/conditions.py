"""Decides the conditions of steps as a person could, who knows which disks have had an accident."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.support.messages import says, wording
from tests.system.weeks.machine import Machine
from tests.system.weeks.model import BACKUPS, Harm
from tests.system.weeks.site import Site

_BACKUPS_LEFT = r"if only the backups of cluster \S+ are left, which end at ([^,]+)"


def names_in(text: str) -> list[str]:
    """The machines in a list such as "a, b and c"."""
    return re.findall(r"\b[a-z]\b", text)


@dataclass(frozen=True, slots=True)
class Situation:
    site: Site
    speaker: Machine
    is_last_resort: bool
    """No other advice, on any machine, was of use."""
    lines: Sequence[str]
    """The whole advice."""

    def holds(self, condition: str) -> bool:
        """A condition without a row does not hold."""
        for pattern, decide in _CONDITIONS.items():
            if found := re.fullmatch(pattern, condition):
                return bool(decide(self, *found.groups()))
        return False

    def is_lost(self, name: str) -> bool:
        """Does it stay down, with its machine and network in order?"""
        site, machine = self.site, self.site.machines[name]
        if name not in site.model.members or name in site.emptied or self._runs_alone(name):
            return True
        is_explained = name in site.model.harms or (machine.last_exit and site.ledger.allows_loss)
        return bool(is_explained) and not machine.status()

    def _runs_alone(self, name: str) -> bool:
        """Has the speaker said that it counts as lost on an old image, and is that the case?"""
        if not says(str(self.speaker.status()), wording("diagnosis.if_old_image", name=name)):
            return False
        return len(self.site.machines[name].status().get("members", ())) == 1

    def are_lost(self, names: str) -> bool:
        return all(map(self.is_lost, names_in(names)))

    def is_majority_lost(self) -> bool:
        listed = self.speaker.status().get("members", ())
        voters = [member["name"] for member in listed if member["role"] == "voter"]
        return 2 * sum(map(self.are_lost, voters)) >= len(voters) > 0

    def is_nobody_left(self) -> bool:
        return all(map(self.is_lost, self.site.model.members))

    def others_write(self) -> bool:
        others = (machine for machine in self.site.members if machine is not self.speaker)
        return any(machine.status().get("can_write") for machine in others)

    def others_have_data(self) -> bool:
        return not all(map(self.is_lost, self.site.model.members - {self.speaker.name}))

    def are_last_backups(self, end: str) -> bool:
        """Of several histories, the operator wants the one that was sent last."""
        ends = re.findall(_BACKUPS_LEFT, "\n".join(self.lines))
        return end == max(ends) and self.is_nobody_left()

    def had_accident(self) -> bool:
        return bool(self.site.model.harms) or self.site.ledger.allows_loss

    def has_no_copy(self) -> bool:
        """A store with a few damaged pages still is one, whatever kvshim says."""
        site, model = self.site, self.site.model
        is_gone = model.voters <= site.storeless | model.harmed(Harm.FORGOT, Harm.LOG)
        return (
            self.is_last_resort and is_gone and self.is_nobody_left() and not site.has_outside_copy
        )

    def are_all_damaged(self) -> bool:
        model = self.site.model
        return model.members <= model.harmed(Harm.STORE) and not self.site.has_outside_copy

    def misses_writes(self) -> bool:
        """Are objects gone that the backups should have?"""
        site, witness = self.site, self.site.model.witness
        key = witness.key if witness and BACKUPS in witness.holders else site.old_key
        return site.ledger.allows_loss and not site.has(self.speaker.name, key, serializable=True)

    def needs_no_backups(self) -> bool:
        is_real = self.speaker is not self.site.copy
        return is_real and (self.is_last_resort or not self.misses_writes())

    def is_copy_running(self) -> bool:
        return self.site.copy is not None and self.site.copy.running


_CONDITIONS: dict[str, Callable[..., object]] = {
    "if that (?:cannot be fixed|is not possible)|otherwise": Situation.had_accident,
    "if it fails on every member": Situation.had_accident,
    "if a majority of voters is permanently lost": Situation.is_majority_lost,
    "if those members are permanently lost": lambda s: s.is_last_resort and not s.others_write(),
    r"if ((?:\w+, )*(?:\w|[0-9a-f]+)) (?:is|are) permanently lost": Situation.are_lost,
    r"if the data of (\w) is lost": Situation.is_lost,
    r"if (\w) is permanently lost and no standby takes over": (
        lambda s, name: s.is_last_resort and s.is_lost(name)
    ),
    "if there is no intact copy": Situation.are_all_damaged,
    "if you give up the data of (.*)": Situation.are_lost,
    "if its data is lost": lambda s: s.is_lost(s.speaker.name),
    "if its data is lost, and no other member is left": Situation.is_nobody_left,
    "if no other member has the data": Situation.is_nobody_left,
    "if no copy of the data is left anywhere|if you want an empty cluster": Situation.has_no_copy,
    "if other members still have the data": Situation.others_have_data,
    "if its cluster runs on other machines": Situation.others_have_data,
    _BACKUPS_LEFT: Situation.are_last_backups,
    "if you want this node's own data": lambda s: s.is_last_resort and s.is_nobody_left(),
    "if you keep the new cluster": Situation.others_have_data,
    "if the other members have a quorum": Situation.others_write,
    "if they have peer flags": lambda s: s.site.by_flags,
    "if no voter continues alone": lambda s: not s.others_write(),
    # Of two histories, the first that is offered will do.
    "if you keep the data of .*": Situation.had_accident,
    "if it is this side": lambda s: s.speaker.name not in s.site.emptied,
    "if you keep etcd's data": lambda s: True,
    "if you want that data back, and its cluster has stopped": (
        lambda s: s.misses_writes() and not (s.speaker.name in s.site.emptied and s.others_write())
    ),
    "if the other side has stopped, and you want its data": Situation.misses_writes,
    "if you do not need the data in those backups": Situation.needs_no_backups,
    "if you keep this side's data, and need none of the other's": Situation.needs_no_backups,
    "if nobody needs them": lambda s: s.is_last_resort and not s.misses_writes(),
    # The clients use the real machine, and not its copy.
    "if both sides are running": Situation.is_copy_running,
    "if this history should continue": lambda s: True,
    "if the member should run here instead": lambda s: True,
    "if this directory has the right data and the other does not": lambda s: s.is_last_resort,
}
