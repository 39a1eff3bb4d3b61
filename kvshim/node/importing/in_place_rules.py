"""Who may convert etcd's folder in a data directory, and the steps of a refusal. Pure.

1. A start converts only a restored folder, of a node that is certainly alone.
2. Otherwise only `restore --replace` replaces kvshim's data.
3. Of several members, a command converts only the one that it names. All print the same name.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from kvshim.advice import etcd_steps
from kvshim.advice.etcd_steps import MEMBER_OPTION
from kvshim.advice.machine import Machine
from kvshim.advice.rejoining import JoinMethod
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, under
from kvshim.base.errors import StartupError
from kvshim.base.text import utc
from kvshim.config.model import Config
from kvshim.node.importing.earlier_data import EarlierData
from kvshim.node.importing.options import ACCEPT_MISSING_WRITES
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.member_file import Began
from kvshim.store.exchange.etcd_folder import EtcdFolder

_RESTART_SECONDS_MAX: Final = 3600
"""Runbooks may restore first and restart afterwards. A much later start may be just a reboot."""


@dataclass(frozen=True, slots=True)
class FoundData:
    """All that a data directory with etcd's folder holds."""

    etcd: EtcdFolder
    earlier: EarlierData | None
    here: Machine
    known_joining: JoinMethod | None = None
    """What the node's flags say, which a start knows and a command does not."""

    @property
    def rival(self) -> EarlierData | None:
        """kvshim's data, unless an interrupted conversion of this very folder has left it."""
        earlier = self.earlier
        if earlier and not earlier.has_run and earlier.note.converted_from == self.etcd.digest:
            return None
        return earlier

    @property
    def cluster(self) -> EarlierData | EtcdFolder:
        """Whose members count. After a rollback, etcd may have run alone on each machine."""
        return self.earlier if self.earlier and len(self.earlier.members) > 1 else self.etcd

    @property
    def has_others(self) -> bool:
        return len(self.cluster.members) > 1

    @property
    def joining(self) -> JoinMethod:
        """etcdutl lists any members that it is given, so a restored folder does not tell."""
        if self.known_joining is not None:
            return self.known_joining
        was_etcds = self.cluster is self.etcd and not self.etcd.is_restored
        return JoinMethod.BY_FLAGS if was_etcds else JoinMethod.UNKNOWN

    def name_of(self, member_id: int) -> str:
        """A name that no other member has, or else the id."""
        names = {each.id: each.name for each in self.cluster.members}
        name = names.get(member_id, "")
        return name if name and list(names.values()).count(name) == 1 else f"{member_id:x}"


def check_at_start(found: FoundData, config: Config) -> None:
    """Raise `StartupError` unless the start may convert."""
    note = found.earlier.note if found.earlier else None
    if config.datastore_endpoint or (note and (note.began is Began.CACHE or note.log_move.address)):
        raise refusal(found, "this node's data is in PostgreSQL", _front_end_steps(found))
    if found.has_others:
        raise refusal(found, "only one of the cluster's members may convert its data")
    if len(config.initial_cluster) > 1:
        raise refusal(found, "--initial-cluster names other members", _listed_steps(found, config))
    if not found.etcd.is_restored:
        raise refusal(found, "only a command converts data on which etcd has run")
    if found.earlier and found.earlier.has_run and (doubt := _doubt(found.earlier, found.etcd)):
        raise refusal(found, doubt)


def _doubt(earlier: EarlierData, etcd: EtcdFolder) -> str:
    note = earlier.note
    if note.converted_from == etcd.digest:
        return (
            "kvshim has already run on this snapshot. If a script restores it whenever the folder"
            " member is missing, make it look for member.json too"
        )
    if earlier.changed_at > etcd.changed_at + _RESTART_SECONDS_MAX:
        return "kvshim was still writing more than an hour after etcdutl made this restore"
    if not earlier.members or note.removed or note.overtaken or note.began is Began.REHEARSED:
        return "kvshim's files do not show that this node is its cluster's only member"
    return ""


def check_command(found: FoundData, member: str, *, replaces: bool) -> None:
    """Raise `StartupError` unless a command may convert. `member` is its --member."""
    if found.rival and not replaces:
        raise refusal(found, "an import never replaces kvshim's data")
    own_id = found.cluster.member_id
    own = found.name_of(own_id)
    # An interrupted command has already moved the files that named this member.
    resumes = found.earlier is not None and found.rival is None
    if (found.has_others or member) and member not in (own, f"{own_id:x}") and not resumes:
        raise refusal(
            found, f"only the member that {MEMBER_OPTION} names may convert, and this is {own}"
        )


def refusal(found: FoundData, reason: str, steps: Sequence[Step] = ()) -> StartupError:
    """Shows both sides, and recommends neither: their revisions cannot be compared."""
    etcd, rival, here = found.etcd, found.rival, found.here
    origin = "restored by etcdutl" if etcd.is_restored else "written by etcd"
    contents = f"etcd data ({origin}; {_figures(etcd)})"
    steps = steps or (_cluster_steps(found) if found.has_others else sole_steps(found))
    if rival:
        contents += f" and kvshim's data ({_figures(rival)})"
        keep = under("if you keep kvshim's data", etcd_steps.set_aside(here))
        steps = [*keep, *under("if you keep etcd's data", steps)]
    return StartupError(
        f"data directory {etcd.path.parent} contains {contents}, and nothing was changed: {reason}"
    ).with_advice([*preparation(here), *steps])


def preparation(here: Machine) -> list[Step]:
    """A node that keeps being restarted would take the lock from a command."""
    return [] if here.runner is Runner.SHELL else [here.stop()]


def _figures(data: EarlierData | EtcdFolder) -> str:
    if data.keys is None:
        return "its store cannot be read"
    return (
        f"keys: {data.keys}, revision: {data.revision}, files last changed: {utc(data.changed_at)}"
    )


def _conversion(found: FoundData, machine: Machine, *options: str) -> list[Step]:
    may_lag = found.has_others and not found.etcd.is_restored
    if may_lag:
        options = (*options, ACCEPT_MISSING_WRITES)
    if found.rival:
        source = ["--from", f"{machine.data_dir}/{found.etcd.path.name}", *options]
        return machine.restore(source, "convert etcd's data", "the writes that this data lacks")
    loses = "any write that only other members have" if may_lag else ""
    return [etcd_steps.convert(machine, *options, loses=loses)]


def sole_steps(found: FoundData) -> list[Step]:
    """Convert by a command, on a node that is alone."""
    return [*_conversion(found, found.here), found.here.start()]


def _cluster_steps(found: FoundData) -> list[Step]:
    """The same on every member."""
    members = sorted(found.cluster.members, key=lambda each: (each.name, each.id))
    chosen = next(
        (each for each in members if each.name and not (each.learner or each.spare)), None
    )
    name = found.name_of(chosen.id) if chosen else "NAME"
    first = replace(found.here, name=name)
    choice = (
        f"check that {name} has etcd's data too, or has converted it; otherwise let one member"
        f" that has it swap places with {name} in these steps"
        if chosen
        else "choose one member as NAME: the one that the other members' logs name, if any"
    )
    steps = [
        Step(choice),
        replace(found.here, name="every member that has not converted or joined yet").stop(),
        *_conversion(found, first, MEMBER_OPTION, name),
        *_forming(found, first, [each for each in members if each is not chosen] if chosen else []),
    ]
    if found.etcd.is_restored or found.rival:
        return steps
    snapshot = Step(
        "start etcd here again, and migrate by a snapshot, as docs/migrating.md says: etcd and"
        " kvshim cannot be members of one cluster",
        condition="if no member has converted yet",
    )
    return [snapshot, *under("if you convert in place instead", steps)]


def _forming(found: FoundData, first: Machine, others: Sequence[Member]) -> list[Step]:
    if not others or any(each.managed for each in found.cluster.members):
        return [Step("start the node and add the others, as that command says", machine=first)]
    steps = [first.start_alone()]
    for each in others:
        machine = replace(first, name=found.name_of(each.id))
        urls = ",".join(each.peer_urls)
        steps += etcd_steps.join_empty(machine, found.joining, machine.name, urls)
    return steps


def _listed_steps(found: FoundData, config: Config) -> list[Step]:
    """Flags choose no member: they differ between machines, and one may have converted already."""
    here, urls = found.here, ",".join(map(str, config.initial_advertise_peer_urls))
    join = etcd_steps.join_empty(here, found.joining, config.name, urls)
    start = replace(here, name="this machine only").start_alone()
    alone = [
        etcd_steps.stop_others(here),
        replace(start, loses="any write that only other members have"),
        *etcd_steps.join_others(here, found.joining),
    ]
    return [
        *under("if another member has already converted this data", join),
        *under("if no member has converted it", alone),
    ]


def _front_end_steps(found: FoundData) -> list[Step]:
    database = Step("stop all front ends, and give them an empty database")
    load = [database, *(_cluster_steps(found) if found.has_others else sole_steps(found))]
    if found.rival:
        return load
    keep = under("if you keep the data in PostgreSQL", etcd_steps.set_aside(found.here))
    return [*keep, *under("if you keep etcd's data", load)]
