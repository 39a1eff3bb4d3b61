"""An operator who reads status and errors, and types the commands in them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from tests.support.terminal import placed_commands
from tests.system.weeks import judge, membership
from tests.system.weeks.machine import EXISTING, Machine
from tests.system.weeks.model import Harm
from tests.system.weeks.site import Site, say
from tests.system.weeks.verdicts import Broken, Limit, Violation

REPLACE = re.compile(r"(?:add-node.* --replace|member remove) (\w+)")
NEW_CLUSTER = re.compile(r"kvshim (restore .*--from|recover .*--from-this-node)")
HARMLESS = re.compile(r"kvshim (backup now|backup dismiss|repair --\S+ \S)")
DRY_RUN = " --dry-run"
DECIDE = "kvshim repair --member"


def follow(site: Site, complaints: Mapping[str, str]) -> bool:
    """Follow the first advice that applies, that of harmed machines first. Was there any?"""
    names = sorted(complaints, key=lambda name: name not in site.model.harms)
    return any(_follow_text(site, site.machines[name], complaints[name]) for name in names)


def retry_notifications(site: Site, status: Mapping[str, Any]) -> None:
    """Sending times out on a busy machine, and the next retry may be minutes away."""
    failing = {cause["member_id"] for cause in status["causes"] if cause["code"] == "notify-failed"}
    for machine in site.members:
        if f"{site.ids.get(machine.name, 0):x}" in failing:
            machine.run("kvshim notify test")


def _follow_text(site: Site, speaker: Machine, text: str) -> bool:
    may_discard = site.ledger.allows_loss or site.model.margin(site.model.voters) < 0
    commands = [each for each in placed_commands(text) if not each[0].endswith(DRY_RUN)]
    # This operator wants lost writes back, and dismisses backups only if nothing else applies.
    for line, where in sorted(commands, key=lambda each: "backup dismiss" in each[0]):
        machine = site.machines.get(where, speaker)
        if replaced := REPLACE.search(line):
            if _replace(site, speaker, replaced[1], line, text):
                return True
        elif line == DECIDE and (stale := _stale_member(site)):
            site.exceed(Limit.ALARM)
            judge.require_message(site, "members that differ")
            say(f"  as advised: {line} {stale}:", machine.run(f"{line} {stale}").refusal or "done")
            return True
        elif HARMLESS.match(line):
            say(f"  as advised, on {machine.name}: {line}:", machine.run(line).refusal or "done")
            return True
        elif may_discard and NEW_CLUSTER.match(line):
            _continue_from(site, machine, line, text)
            return True
        elif may_discard and line.startswith("kvshim recover") and "--from-this-node" not in line:
            machine.stop()
            compared = machine.run(line).stdout.partition("Advice:")[2]
            is_followed = _follow_text(site, machine, compared.replace(f"`{line}`", ""))
            machine.start()
            if is_followed:
                return True
    return False


def _stale_member(site: Site) -> str:
    """The one of two members whose disk has lost a write. More members must decide that alone."""
    stale = [name for name, member_id in site.ids.items() if member_id in site.distrusted]
    return stale[0] if stale and len(site.members) == 2 else ""


def _replace(site: Site, speaker: Machine, word: str, line: str, text: str) -> bool:
    """Such advice is for a member whose data is lost, and needs a quorum without it."""
    names = {f"{member_id:x}": name for name, member_id in site.ids.items()}
    name = speaker.name if word in ("NAME", "ID") else names.get(word, word)
    is_rolled_back = Limit.ROLLBACK in site.model.exceeded
    if name not in site.machines:
        if is_rolled_back or site.model.harmed(Harm.ROLLBACK):
            return False
        raise Violation(Broken.ADVICE, f"{speaker.name} names an unknown member: {text}")
    machine, url = site.machines[name], re.search(r"--peer-urls=(http[^\s`]+)", text)
    if url and url[1] != membership.peer_url(site, machine):
        raise Violation(Broken.ADVICE, f"{speaker.name} names a wrong address: {text}")
    voter = membership.other_voter(site, machine)
    if not (name in site.model.harms or is_rolled_back) or not voter:
        return False
    if not voter.status().get("can_write"):
        return False
    judge.require_message(site, f"the need to replace {name}")
    say(f"  as advised by {speaker.name}: {line}")
    if refusal := membership.try_admit(site, machine, line.replace("NAME", name)):
        say("  refused:", refusal)
        membership.admit(site, machine)
    return True


def _continue_from(site: Site, machine: Machine, line: str, text: str) -> None:
    """Stop all members, make a new cluster on one machine, and add the others again."""
    judge.require_message(site, "the need for a recovery")
    say(f"  as advised, on {machine.name}: {line}")
    model, members = site.model, site.members
    for member in site.machines.values():
        member.stop()
    dry_run = line + DRY_RUN  # the previous release may not advise one
    refusal = machine.run(dry_run).refusal if f"`{dry_run}`" in text else ""
    if refusal := refusal or machine.run(line).refusal:
        if line not in refusal and _follow_text(site, machine, refusal):
            return  # it has compared again, and named newer data
        raise Violation(Broken.ADVICE, f"`{line}` fails on {machine.name}: {refusal}")
    if Limit.ROLLBACK in model.exceeded:
        model.witness = None  # the operator has chosen a history
    witness, model.witness = model.witness, None
    model.members, site.listed_index = {machine.name}, 0
    model.harms.clear()
    machine.set_flags(EXISTING)
    machine.start()
    for member in members:
        if member is not machine:
            member.erase()
            membership.admit(site, member)
    model.witness = witness
