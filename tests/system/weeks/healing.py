"""Judges a cluster whose faults are lifted. Raises `Violation` or `Undecided`."""

import re
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import grpc

from tests.support.waiting import repeating
from tests.system.weeks import judge, membership, users
from tests.system.weeks.advice import operator
from tests.system.weeks.client import EXPIRING, PREFIX, RENEWED, listing_of
from tests.system.weeks.last_writes import WRITE_SECONDS, LastWrites
from tests.system.weeks.ledger import Listing
from tests.system.weeks.machine import NAMES, NEVER_AGAIN, Machine
from tests.system.weeks.model import BACKUPS, Harm
from tests.system.weeks.site import COMPARE_SECONDS, SCRUB_SECONDS, Site, say
from tests.system.weeks.verdicts import Broken, Limit, Violation

HEAL_SECONDS = 180
SELF_REPAIR_SECONDS = 75
"""The operator leaves the cluster this long, unless the model knows that it needs one."""

READING_SECONDS = 10
RETRY_SECONDS = 45
ADVICE_MAX = 6
AGREE_SECONDS = 45
SECOND_HISTORIES = {
    "copy-boots-first",
    "copy-boots-beside",
    "unmounted-disk",
    "lost-disk",
    "moved-directory",  # a snapshot does not name its origin (docs/restoring.md)
}
"""After these steps, as after a rollback, a restore may ask which history is wanted."""


class _DamageNoticed(Exception):
    """A member that lacks writes has stopped saying OK, within the time that it has for that."""


def heal(site: Site) -> dict[str, Any]:
    """Wait or follow advice until every member says OK, and check that. Returns a status."""
    may_be_unread = "damaged-page" in site.taken or not site.has_backups
    if site.distrusted or (may_be_unread and site.model.harmed(Harm.STORE)):
        checked_at = site.patience.fair_seconds + 2 * max(SCRUB_SECONDS, COMPARE_SECONDS)
        site.patience.require(
            Broken.HARNESS,
            HEAL_SECONDS,
            lambda: "" if site.patience.fair_seconds > checked_at else "no store was checked yet",
        )
    for _ in range(ADVICE_MAX):
        visit = _Visit(site)
        site.patience.require(Broken.UNHEALED, HEAL_SECONDS, visit.objection, 2)
        if not visit.has_typed:
            with suppress(_DamageNoticed):
                _end_limits(site)
                break
    else:
        raise Violation(Broken.ADVICE, f"it has not helped {ADVICE_MAX} times: {visit.complaints}")
    if site.logins and site.ledger.may_lack_users:
        etcd = site.clients[site.members[0].name].etcd
        _require(site, Broken.REFUSED, lambda: users.try_enable(etcd))
    for facts in (site.model.harms, site.emptied, site.storeless):
        facts.clear()
    for machine in site.members:
        _require(site, Broken.STATUS, partial(_serves, site, machine.name))
    site.ledger.may_lack_users = False
    say("  healthy")
    return visit.status


class _Visit:
    """Lasts until the cluster is healthy, or the operator has followed one piece of advice."""

    def __init__(self, site: Site) -> None:
        self._site = site
        has_no_copy = (
            not site.has_outside_copy and site.model.harmed(Harm.STORE) == site.model.members
        )
        is_needed = site.ledger.allows_loss or site.model.harmed(Harm.FORGOT) or has_no_copy
        wait = READING_SECONDS if is_needed else SELF_REPAIR_SECONDS
        self._acts_at = site.patience.fair_seconds + wait
        self._retries_at = 0.0
        self._chores = site.chores  # all again, since a restore may have undone them
        self.has_typed = False
        self.status: dict[str, Any] = {}
        self.complaints: dict[str, str] = {}

    def objection(self) -> str:
        site = self._site
        if site.ledger.allows_loss:
            site.listed_index = 0
        site.observe()
        _check_last_copy(site)
        self._chores = [chore for chore in self._chores if chore()]
        unfinished = _finish_changes(site)
        may_act = site.patience.fair_seconds > self._acts_at
        members = sorted(site.members, key=lambda machine: machine.name not in self.complaints)
        self.complaints = {}
        for machine in members:
            if complaint := self._complaint(machine):
                self.complaints[machine.name] = complaint
                if not may_act:
                    break
        if self.complaints and may_act:
            self.has_typed = operator.follow(site, site.named(self.complaints))
            self._acts_at = site.patience.fair_seconds + READING_SECONDS
        if self.has_typed:
            return ""
        return str(self.complaints) if self.complaints else unfinished or self._roles_objection()

    def _complaint(self, machine: Machine) -> str:
        self.status = status = machine.status()
        if not status:
            return (machine.last_exit and machine.last_exit.stderr) or "no answer"
        if not status["healthy"]:
            if time.monotonic() > self._retries_at:
                operator.retry_notifications(self._site, status)
                self._retries_at = time.monotonic() + RETRY_SECONDS
            return "\n".join(judge.problems(status)) or "not healthy"
        reports = status.get("backups") or ()
        is_only_sender = self._site.has_backups and len(status["members"]) == 1
        if is_only_sender and not any(each["sends"] and each["sent_ms"] for each in reports):
            return "it has not reported on its backups, which may hold another history"
        return "" if all(member["reached"] for member in status["members"]) else "not all reached"

    def _roles_objection(self) -> str:
        count = len(self._site.members)
        is_pair = count == 2 and "tie_breaker" in self.status
        model = self._site.model
        voters = count if self._site.by_flags or is_pair else model.voters_wanted(count)
        wanted = count, voters, 1 if is_pair else voters - model.majority(voters)
        status = self.status
        said = len(status["members"]), status["quorum"]["voters"], judge.may_fail(status)
        return "" if said == wanted else f"(members, voters, may fail) is {said}, not {wanted}"


def _finish_changes(site: Site) -> str:
    for machine in site.named(site.model.leaving):
        if refusal := membership.try_remove(site, machine):
            return refusal
        membership.retire(site, machine)
    for machine in site.named(site.model.joining):
        if refusal := membership.try_admit(site, machine):
            return refusal
    return ""


def _check_last_copy(site: Site) -> None:
    witness = site.model.witness
    if witness and witness.holders - {BACKUPS}:
        copies = (site.has(m.name, witness.key, serializable=True) for m in site.members)
        if all(copy is False for copy in copies):
            raise Violation(Broken.LAST_COPY, f"no member has {witness} any more")


def _end_limits(site: Site) -> None:
    """Check what holds even beyond a limit, and be strict again."""
    model, ledger, witness = site.model, site.ledger, site.model.witness

    def lacks(name: str) -> str:
        response = site.clients[name].etcd.list_prefix(PREFIX)
        listing = listing_of(response)
        if not ledger.allows_loss:
            keys = ledger.outdated(PREFIX, listing, response.header.revision)
            is_explained = keys and site.ids.get(name) in site.distrusted
            if is_explained and site.machines[name].status().get("can_write") is False:
                raise _DamageNoticed
            return f"{name} says OK, but lacks {len(keys)} writes: {keys[:3]}" if keys else ""
        if witness and witness.holders and witness.key not in listing:
            return f"{name} says OK, but lacks {witness}"
        return ""

    if ledger.allows_loss or site.distrusted:
        for machine in site.members:
            site.clients[machine.name].stop()
            _require(site, Broken.LOST, partial(lacks, machine.name))
        if ledger.allows_loss:
            ledger.begin_again()
        site.distrusted.clear()
        for machine in site.members:
            site.clients[machine.name].start()
    model.exceeded.clear()
    model.witness = None


def _serves(site: Site, name: str) -> str:
    site.clients[name].list()
    return site.write_error(name)


def check_removed(site: Site) -> None:
    """A removed member stops permanently, if it is intact and still knows where to ask."""

    def objection() -> str:
        names = [machine.name for machine in site.named(site.model.retired) if machine.is_enabled]
        return f"{names} were removed, and have not exited with {NEVER_AGAIN}" if names else ""

    moves = {"join", "replace", "replaced-member-returns", "new-address", "all-new-addresses"}
    if not moves.intersection(site.taken):
        _require(site, Broken.EXIT, objection)


def check_data(site: Site) -> None:
    """Stop the clients. Every store, every cache and the backups must hold the same."""
    clients = [site.clients[machine.name] for machine in site.members]
    for client in clients:
        client.stop_writing()

    def differs() -> str:
        stored = clients[0].list()
        for client in clients:
            if skipped := client.skipped():
                text = f"the watch of {client.name} has skipped {skipped}"
                raise Violation(Broken.CACHE, text, client.name)
            local = listing_of(client.etcd.list_prefix(PREFIX, serializable=True))
            for what, listing in (("store", local), ("cache", client.cache.copy())):
                if keys := _difference(stored, listing):
                    return f"the {what} of {client.name} differs in {keys}"
        return ""

    _require(site, Broken.LEASE, lambda: _difference(clients[0].list(EXPIRING), {}))
    _require(site, Broken.CACHE, differs)
    if site.has_backups:
        _check_restore(site)


def _check_restore(site: Site) -> None:
    first, new = site.members[0], site.new_machine(NAMES[-1])
    client = site.clients[first.name]
    last = LastWrites(first, client.etcd)
    with repeating(last.write, WRITE_SECONDS):
        _require(site, Broken.BACKUPS, last.unsent)
        _require(site, Broken.BACKUPS, lambda: _restore_objection(site, new, client.list(), last))


def _restore_objection(site: Site, new: Machine, stored: Listing, last: LastWrites) -> str:
    new.crash()
    new.erase()
    line = f"kvshim restore --rehearse {site.destination.source} --data-dir {new.data}"
    output = new.run(line)
    histories = re.findall(r"--cluster (\S+): \S+ to (\S+),", output.refusal)
    may_have_two = Limit.ROLLBACK in site.limits or SECOND_HISTORIES.intersection(site.taken)
    if histories and may_have_two:  # the other one has stopped
        label, _ = max(histories, key=lambda history: history[1])
        output = new.run(f"{line} --cluster {label}")
    if output.refusal:
        return output.refusal
    new.supervise()
    new.start()
    restored: dict[bytes, Any] = {}
    etcd = site.connect(new)

    def read() -> str:
        restored.update(listing_of(etcd.list_prefix(PREFIX)))
        return ""

    _require(site, Broken.BACKUPS, read)
    if keys := _difference(stored, restored):
        return f"the restored data differs in {keys}"
    last.check(output.stdout, etcd)
    return ""


def _difference(one: Listing, other: Listing) -> str:
    """Some keys that differ, without those whose leases are running out."""
    keys = {key for key, _ in one.items() ^ other.items() if not key.startswith(RENEWED)}
    return b", ".join(sorted(keys)[:5]).decode(errors="replace")


def _require(site: Site, kind: Broken, objection: Callable[[], str]) -> None:
    def or_error() -> str:
        try:
            return objection()
        except grpc.RpcError as error:
            return f"a request fails: {error.details()}"

    site.patience.require(kind, AGREE_SECONDS, or_error)
