"""Does what one printed step says, on the machine that it names, and nothing else."""

import re
import shlex
from collections.abc import Callable

from tests.support.messages import says, wording
from tests.support.terminal import paste
from tests.system.weeks import judge, membership
from tests.system.weeks.advice import giving_up, reading
from tests.system.weeks.advice.conditions import names_in
from tests.system.weeks.advice.losses import NamedLoss
from tests.system.weeks.advice.new_cluster import NewCluster, keys_held
from tests.system.weeks.advice.reading import Instruction
from tests.system.weeks.machine import EXISTING, Machine
from tests.system.weeks.model import BACKUPS
from tests.system.weeks.site import Site, say
from tests.system.weeks.verdicts import Broken, Limit, Violation


class Diverted(Exception):
    """A command has refused with other advice, which takes the place of the remaining steps."""

    def __init__(self, machine: Machine, lines: list[str]) -> None:
        self.machine, self.lines = machine, lines


class Hands:
    """For one piece of advice. `follow` takes the steps that a command on a machine has printed."""

    def __init__(self, site: Site, speaker: Machine, follow: Callable[[Machine, list[str]], None]):
        self.has_acted = False
        """Was anything done that could help? A mere stop or look does not count."""
        self.new: NewCluster | None = None
        self._site, self._speaker, self._follow = site, speaker, follow
        self._held: dict[str, set[bytes]] | None = None
        self._stopped: list[Machine] = []
        self._emptied: list[Machine] = []
        self._is_output_read = False
        self._join_commands: list[str] = []

    def take(self, step: Instruction, here: Machine) -> None:
        """A step without a row, such as "check the log", changes nothing."""
        site = self._site
        for pattern, action in _ACTIONS.items():
            if re.match(pattern, step.command) or re.match(pattern, step.text):
                if step.place.startswith("every"):
                    machines = [
                        m for m in site.members if m is not here or "other" not in step.place
                    ]
                elif step.place == wording("recover.other_member"):
                    machines = self.new.outside
                else:
                    machines = [site.machines.get(step.place, here)]
                if action is Hands.stop or step.loses:
                    self._take_stock()
                for machine in machines:
                    say(f"  as advised, on {machine.name}:", step.command or step.text)
                    action(self, machine, step)
                return

    def finish(self) -> None:
        if self.new:
            self.read_output()
            self.new.finish()
        elif not self.has_acted:  # a comparison has led nowhere
            for machine in self._stopped:
                machine.start()

    def _take_stock(self) -> None:
        """Before the first grave step."""
        if self._held is None:
            if self._site.model.harms:
                judge.require_message(self._site, "the need for an operator")
            self._held = keys_held(self._site)

    # -- stopping and starting

    def stop(self, machine: Machine, _: Instruction) -> None:
        self._stopped += [machine] if machine.is_enabled else []
        machine.stop()

    def stop_others(self, machine: Machine, step: Instruction) -> None:
        site = self._site
        everyone = self.new.outside if self.new else site.members
        for other in site.named(names_in(step.text)) or everyone:
            self.stop(other, step)

    def stop_copy(self, *_: object) -> None:
        if self._site.copy:
            self._site.copy.stop()

    def start(self, machine: Machine, step: Instruction) -> None:
        if self._site.is_auto and machine in self._emptied:
            self._site.model.joining.add(machine.name)
            self.start_added(machine, step)
            return
        own = {flag.partition("=")[0] for flag in machine.flags}
        own |= {"--client-tls"} if self._site.logins else set()  # "use their TLS flags instead"
        printed = shlex.split(step.command)[1:]
        machine.set_flags(*(flag for flag in printed if flag.partition("=")[0] not in own))
        if not (machine.is_enabled and machine.running):
            machine.start()
            self.has_acted = True
        if self.new and machine is self.new.first and not self.new.is_serving:
            self.new.judge_start()

    def start_alone(self, machine: Machine, step: Instruction) -> None:
        if self._site.by_flags:
            membership.set_peer_flags(self._site, machine, [machine])
        if f"set {EXISTING}" in step.text:
            machine.set_flags(EXISTING)
        self.start(machine, step)

    def start_with_original_list(self, machine: Machine, step: Instruction) -> None:
        if not machine.original_list:
            raise Violation(Broken.ADVICE, f"{machine.name} is no initial member: {step}")
        machine.stop()
        machine.set_flags(machine.original_list)
        self.start(machine, step)

    def start_empty(self, machine: Machine, step: Instruction) -> None:
        self._emptied.clear()  # it founds a cluster, and joins none
        added = r"--initial-cluster-state=|--.*-peer-urls=https"
        machine.flags = [flag for flag in machine.flags if not re.match(added, flag)]
        self.new = NewCluster(self._site, machine, NamedLoss(step.loses, "", self._held or {}), "")
        self.start_alone(machine, step)

    def start_all_empty(self, machine: Machine, step: Instruction) -> None:
        self.stop(machine, step)
        self.start_empty(machine, step)
        self.set_existing(machine, step)
        self.add_others(machine, step)

    def set_existing(self, machine: Machine, _: Instruction) -> None:
        machine.set_flags(EXISTING)

    def move_aside(self, machine: Machine, step: Instruction) -> None:
        if says(step.text, wording("recover.keep_old_data")):
            self.stop(machine, step)
        _require_stopped(machine, step)
        self._emptied.append(machine)
        if not step.command:
            machine.move_data_aside()
        elif str(machine.data) not in step.command:
            raise Violation(Broken.ADVICE, f"that is not the directory of {machine.name}: {step}")
        elif any(machine.data.glob("*")):
            paste(step.command)

    # -- a new cluster

    def compare(self, machine: Machine, step: Instruction) -> None:
        self._follow(machine, reading.in_comparison(machine.run(step.command).stdout))

    def ask_others(self, machine: Machine, _: Instruction) -> None:
        for other in self._site.awake:
            for cause in other.status().get("causes", ()):
                if other is not machine and not self.has_acted:
                    self._follow(other, reading.in_cause(cause))

    def dry_run(self, machine: Machine, step: Instruction) -> None:
        if refusal := machine.run(step.command).refusal:
            raise Violation(Broken.ADVICE, f"`{step.command}` fails on {machine.name}: {refusal}")

    def found(self, machine: Machine, step: Instruction) -> None:
        self._emptied.clear()
        output = machine.run(step.command)
        if output.refusal:
            lines = reading.in_error(output.stderr)
            # Stopping the node now would hide that the advice has no such step.
            lacks_stop = says(output.stderr, wording("data_dir.in_use"))
            if lines and not lacks_stop and f"`{step.command}`" not in output.stderr:
                raise Diverted(machine, lines)  # it has compared again, and found newer data
            raise Violation(Broken.ADVICE, f"`{step.command}` fails on {machine.name}: {output}")
        if says(output.stdout, wording("recover.start_as_existing")):
            machine.set_flags(EXISTING)
        source = BACKUPS if re.search("(the|those) backups", step.text) else machine.name
        loss = NamedLoss(step.loses, source, self._held or {})
        self.new, self.has_acted = NewCluster(self._site, machine, loss, output.stdout), True
        self._join_commands = re.findall(r"(?m)^  (kvshim join \S+)", output.stdout)

    def read_output(self, *_: object) -> None:
        if self.new and not self._is_output_read:
            self._is_output_read = True
            lines = reading.after_new_cluster(self.new.output, has_peer_flags=self._site.by_flags)
            self._follow(self.new.first, lines)

    # -- members

    def replace(self, _voter: Machine, step: Instruction) -> None:
        word = re.search(r"--replace (\w+)", step.command)[1]
        machine = self._member(word, step)
        self.join(machine, step, step.command.replace("NAME", machine.name))

    def join(self, machine: Machine, step: Instruction, add_node: str = "") -> None:
        """The join command takes the place of a service that keeps failing, as it does for real."""
        site = self._site
        _require_stopped(machine, step)
        if self._join_commands:
            command = self._join_commands.pop(0)
            self._insist(lambda: membership.run_join(machine, command))
            membership.welcome(site, machine)
        else:
            voter = site.machines.get(step.place)
            self._insist(lambda: membership.try_admit(site, machine, add_node, voter))

    def add_as_new(self, machine: Machine, step: Instruction) -> None:
        self.stop(machine, step)
        machine.move_data_aside()
        membership.admit(self._site, machine)
        self.has_acted = True

    def add_others(self, _: Machine, step: Instruction) -> None:
        for machine in self.new.outside:
            self.add_as_new(machine, step)

    def remove(self, _voter: Machine, step: Instruction) -> None:
        machine = self._member(step.command.split()[-1], step)
        self._site.model.joining.add(machine.name)
        self._insist(lambda: membership.try_remove(self._site, machine))

    def remove_lost(self, _voter: Machine, step: Instruction) -> None:
        """The week keeps its machines, so this one returns as a new node."""
        machine = self._member(step.command.split()[-1], step)
        voter = membership.other_voter(self._site, machine)
        if voter and not voter.run(step.command).refusal:
            self.add_as_new(machine, step)

    def add(self, here: Machine, step: Instruction) -> None:
        site, (name, url) = self._site, shlex.split(step.command)[-2:]
        machine = here if name == "NAME" else self._member(name, step)
        if url.removeprefix("--peer-urls=") not in ("URL", membership.peer_url(site, machine)):
            raise Violation(Broken.ADVICE, f"that is not the address of {machine.name}: {step}")
        self._insist(lambda: membership.try_member_add(site, machine))

    def start_added(self, machine: Machine, _: Instruction) -> None:
        machine.stop()  # a service that keeps failing gets new settings only by a restart
        membership.welcome(self._site, machine)
        self._insist(lambda: self._site.write_error(machine.name))

    def _member(self, word: str, step: Instruction) -> Machine:
        site = self._site
        names = {f"{member_id:x}": name for name, member_id in site.ids.items()}
        name = self._speaker.name if word in ("NAME", "ID") else names.get(word, word)
        if name not in site.machines:
            if site.ledger.allows_loss:  # an image remembers older members
                raise Diverted(self._speaker, [])
            raise Violation(Broken.ADVICE, f"there is no such member: {step}")
        return site.machines[name]

    def _insist(self, command: Callable[[], str]) -> None:
        self._site.patience.require(Broken.ADVICE, membership.CHANGE_SECONDS, command, 2)
        self.has_acted = True

    # -- repairs

    def decide(self, machine: Machine, step: Instruction) -> None:
        """For the one of two members whose disk has lost a write. More must decide that alone."""
        site = self._site
        stale = [name for name, member_id in site.ids.items() if member_id in site.distrusted]
        if stale and len(site.members) == 2:
            site.exceed(Limit.ALARM)
            self.has_acted |= not machine.run(step.command.replace("NAME", stale[0])).refusal

    def repair_others(self, _: Machine, step: Instruction) -> None:
        others = self._site.named(names_in(step.text))
        self.has_acted |= any(not other.run("kvshim repair").refusal for other in others)

    def disarm(self, machine: Machine, _: Instruction) -> None:
        self.has_acted |= not giving_up.try_disarm(self._site, machine)

    def compact(self, machine: Machine, step: Instruction) -> None:
        revision = int(step.command.split()[-1])
        self.has_acted |= not giving_up.try_compact(self._site, machine, revision)

    def give_up_value(self, machine: Machine, _: Instruction) -> None:
        self.has_acted |= giving_up.give_up_named_key(self._site, machine)

    def attempt(self, machine: Machine, step: Instruction) -> None:
        refusal = machine.run(step.command).refusal
        say("   ", refusal or "done")
        self.has_acted |= not refusal


def _require_stopped(machine: Machine, step: Instruction) -> None:
    if machine.status() or machine.is_waiting:
        raise Violation(Broken.ADVICE, f"no step has stopped {machine.name} before: {step}")


_ACTIONS: dict[str, Callable[[Hands, Machine, Instruction], None]] = {
    "stop the other process|stop the nodes that your clients should not use": Hands.stop_copy,
    r"stop the node\b|keep the node stopped": Hands.stop,
    "also stop |stop (all|the) other members": Hands.stop_others,
    ".* as that command says": Hands.read_output,
    "start (it|the node) with the printed": Hands.start_added,
    "start it with the original --initial-cluster": Hands.start_with_original_list,
    "start (the|this) node": Hands.start,
    "remove any other members from --initial-cluster, .*and start": Hands.start_alone,
    "start an empty cluster": Hands.start_empty,
    "start all members once with --initial-cluster-state=new": Hands.start_all_empty,
    f"set {EXISTING}": Hands.set_existing,
    ".* aside, and add the machine as a new node": Hands.add_as_new,
    "add this machine to that cluster again": Hands.add_as_new,
    "run `kvshim status --all` on one of them": Hands.ask_others,
    "for any other machines, move .* aside, and add it": Hands.add_others,
    "(stop its node, and )?move .* data directory aside$": Hands.move_aside,
    "check what a restore would lose": Hands.dry_run,
    "kvshim (recover --from-this-node|restore (?!.* --dry-run))": Hands.found,
    "kvshim recover": Hands.compare,
    "kvshim add-node --replace": Hands.replace,
    "run the join command": Hands.join,
    "etcdctl member remove": Hands.remove,
    "etcdctl member add": Hands.add,
    "kvshim remove-node": Hands.remove_lost,
    "etcdctl alarm disarm": Hands.disarm,
    "remove the damaged old version": Hands.compact,
    "follow docs/(recovery|self-repair).md#a-damaged-value": Hands.give_up_value,
    "kvshim repair --member NAME": Hands.decide,
    "try the same repair on": Hands.repair_others,
    "kvshim (serve-anyway|repair|backup now|backup dismiss|backup prune --cluster)": Hands.attempt,
}
"""By the beginning of a step's command or text. The first that fits counts."""
