"""How an operator forms a cluster and changes its members, by `kvshim join` or as with etcd.

A function named `try_…` returns why it failed, or "", and may be called again.
"""

import re
import shlex
from collections.abc import Iterable

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import says, wording
from tests.system.weeks import users
from tests.system.weeks.machine import EXISTING, Machine
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import Site, say
from tests.system.weeks.verdicts import Broken, Violation

CHANGE_SECONDS = 60
NO_VOTER = "no other voter runs"
ON_A_VOTER = re.compile(r"`(kvshim (?:add-node --replace|remove-node) \w+)` on a voter")


def peer_url(site: Site, machine: Machine) -> str:
    return f"{'http' if site.by_flags else 'https'}://{machine.link.peer_host}:2380"


def set_peer_flags(site: Site, machine: Machine, members: Iterable[Machine]) -> None:
    url = peer_url(site, machine)
    listens = (
        url.replace(machine.link.peer_host, "0.0.0.0") if Variant.DNS in site.variants else url
    )
    machine.set_flags(f"--listen-peer-urls={listens}", f"--initial-advertise-peer-urls={url}")
    if site.by_flags:
        machine.set_flags(_list_flag(site, members))


def _list_flag(site: Site, members: Iterable[Machine]) -> str:
    everyone = ",".join(f"{member.name}={peer_url(site, member)}" for member in members)
    return f"--initial-cluster={everyone}"


def form(site: Site) -> None:
    machines = list(site.machines.values())
    founders = machines if site.by_flags else machines[:1]
    for machine in founders:
        if site.by_flags:
            set_peer_flags(site, machine, founders)
            machine.original_list = _list_flag(site, founders)
        _start_member(site, machine)
    for machine in founders:
        _require_writes(site, machine)
    if site.logins:
        etcd = site.clients[founders[0].name].etcd
        site.patience.require(Broken.REFUSED, CHANGE_SECONDS, lambda: users.try_enable(etcd))
        for machine in founders:  # a member refuses strangers once it has applied that
            _require_writes(site, machine)
        site.send_strangers()
    if Variant.POSTGRES in site.variants:  # step 4 of docs/front-ends.md
        founders[0].set_flags(EXISTING)
    if site.is_auto:  # as docs/joining.md#form-a-cluster-by-flags advises
        for machine in founders:
            machine.set_flags(EXISTING)
    for machine in machines[len(founders) :]:
        admit(site, machine)
    _require_writes(site, machines[-1])


def other_voter(site: Site, machine: Machine | None = None) -> Machine | None:
    site.observe()
    voters = (voter for voter in site.awake if voter.name in site.model.voters)
    return next((voter for voter in voters if voter is not machine), None)


def admit(site: Site, machine: Machine) -> None:
    site.patience.require(Broken.REFUSED, CHANGE_SECONDS, lambda: try_admit(site, machine), 2)
    if site.by_flags:  # the next change needs its vote
        _require_writes(site, machine)


def try_admit(site: Site, machine: Machine, line: str = "", voter: Machine | None = None) -> str:
    """Add a machine, in the place of its old member. `line` is the `add-node` that was advised."""
    if not (any_voter := other_voter(site, machine)):
        return NO_VOTER
    site.model.joining.add(machine.name)
    machine.crash()
    if Variant.POSTGRES in site.variants:  # a front end joins by starting
        machine.erase()
        refusal = ""
    elif site.is_auto:
        machine.move_data_aside()
        refusal = ""
    elif site.by_flags:
        refusal = _try_add_empty(site, machine)
    else:
        refusal = _try_join(site, machine, voter or any_voter, line)
    if says(refusal, wording("join.clock_differs")):
        say(f"  as advised, on {machine.name}: check the clocks")
        for each in site.machines.values():
            each.shift_clock(0)
    if not refusal:
        welcome(site, machine)
    return refusal


def welcome(site: Site, machine: Machine) -> None:
    """Start a machine that was added, with the settings that `join` or `member add` prints."""
    old_id = site.ids.get(machine.name)
    if site.is_auto:  # they share one list
        for each in (everyone := site.named({*site.model.members, machine.name})):
            set_peer_flags(site, each, everyone)
    elif site.by_flags:
        set_peer_flags(site, machine, site.named({*site.ids, machine.name} - {""}))
    machine.set_flags(EXISTING)
    _forget_harms(site, machine)
    _start_member(site, machine)
    if site.is_auto:
        require_new_voter(site, machine, old_id)


def require_new_voter(site: Site, machine: Machine, old_id: int | None) -> None:
    """With `auto`, an empty node must get a new id and a vote, without any command."""

    def objection() -> str:
        site.observe()
        is_back = machine.name in site.model.voters and site.ids[machine.name] != old_id
        return site.write_error(machine.name) if is_back else f"{machine.name} has not joined"

    site.patience.require(Broken.UNHEALED, CHANGE_SECONDS, objection)
    _forget_harms(site, machine)
    say(f"  {machine.name} has joined by itself")


def _forget_harms(site: Site, machine: Machine) -> None:
    site.model.harms.pop(machine.name, None)
    if site.model.witness:
        site.model.witness.holders.discard(machine.name)
    for names in (site.model.joining, site.emptied, site.storeless):
        names.discard(machine.name)


def run_join(machine: Machine, command: str) -> str:
    flags = shlex.join(flag for flag in machine.flags if flag != EXISTING)
    return machine.run(f"{command} --no-start {flags}").refusal


def require_refused_join(site: Site, voter: Machine, machine: Machine, *reasons: str) -> None:
    """For a machine whose files make it look like a member. It must give one of `reasons`."""

    def objection() -> str:
        printed = voter.run("kvshim add-node")
        if not (command := re.search(r"kvshim join \S+", printed.stdout)):
            return f"`kvshim add-node` prints no command: {printed.refusal}"
        if not (refusal := run_join(machine, command[0])):
            raise Violation(Broken.NOT_REFUSED, f"`kvshim join` has succeeded on {machine.name}")
        is_expected = any(says(refusal, reason) for reason in reasons)
        return "" if is_expected else f"`kvshim join` fails for another reason: {refusal}"

    site.patience.require(Broken.REFUSED, CHANGE_SECONDS, objection, 2)


def try_member_add(site: Site, machine: Machine) -> str:
    if (voter := other_voter(site, machine)) is None:
        return NO_VOTER
    if site.is_auto:
        return ""
    request = pb.MemberAddRequest(peerURLs=[peer_url(site, machine)])
    return site.clients[voter.name].etcd.refusal("Cluster/MemberAdd", request)


def try_remove(site: Site, machine: Machine, through: Machine | None = None) -> str:
    if (voter := other_voter(site, machine)) is None:
        return NO_VOTER
    if machine.name not in site.ids:
        return ""
    through, member_id = through or voter, site.ids[machine.name]
    if site.by_flags:
        request = pb.MemberRemoveRequest(ID=member_id)
        return site.clients[through.name].etcd.refusal("Cluster/MemberRemove", request)
    return through.run(f"kvshim remove-node {member_id:x}").refusal


def retire(site: Site, machine: Machine) -> None:
    """Take a removed member out of the model."""
    site.clients[machine.name].stop()
    site.model.members.discard(machine.name)
    site.model.leaving.discard(machine.name)
    if not site.model.harms.pop(machine.name, None):
        site.model.retired.add(machine.name)
    if site.model.witness:
        site.model.witness.holders.discard(machine.name)


def _try_join(site: Site, machine: Machine, voter: Machine, line: str) -> str:
    replace = f" --replace {site.ids[machine.name]:x}" if machine.name in site.ids else ""
    address = ""
    if Variant.DNS in site.variants:
        set_peer_flags(site, machine, ())
        if len(site.ids) == 1 and not voter.peer_flags:
            address = f" --address {voter.link.peer_host}"
    printed = voter.run(line or f"kvshim add-node{replace}{address}")
    if not (printed.refusal or replace):
        voter.set_flags(EXISTING)  # as `add-node` says on a terminal
    refusal = printed.refusal or run_join(machine, printed.stdout.strip())
    advised = ON_A_VOTER.search(refusal)
    if advised and advised[1] != line:  # an earlier attempt has left a member behind
        say(f"  as advised, on {voter.name}: {advised[1]}")
        if "add-node" in advised[1]:
            return _try_join(site, machine, voter, advised[1])
        voter.run(advised[1])
    return refusal


def _try_add_empty(site: Site, machine: Machine) -> str:
    if refusal := try_remove(site, machine):
        return refusal
    machine.move_data_aside()
    return try_member_add(site, machine)


def _start_member(site: Site, machine: Machine) -> None:
    site.model.members.add(machine.name)
    machine.start()
    site.clients[machine.name].start()


def _require_writes(site: Site, machine: Machine) -> None:
    site.patience.require(Broken.NO_WRITES, CHANGE_SECONDS, lambda: site.write_error(machine.name))
