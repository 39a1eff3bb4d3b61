"""A member's files that run a second time. No client uses the copy, and no write may be lost."""

import re
import shutil
from contextlib import suppress
from functools import partial

from kvshim.logs import LogEvent
from kvshim.store.backend.member_file import Began, read_member
from tests.support.messages import wording
from tests.system.weeks import membership, waits
from tests.system.weeks.advice import operator
from tests.system.weeks.machine import COPY, NEVER_AGAIN
from tests.system.weeks.model import Effect, Harm
from tests.system.weeks.network import dropping, run
from tests.system.weeks.setups import Variant
from tests.system.weeks.steps.harm import (
    take_image,
    write_witness,
)
from tests.system.weeks.steps.step import DESTINATION, FILES, LINK, step
from tests.system.weeks.verdicts import Broken, Undecided, Violation

SECONDS_MAX = 90
copies = partial(
    step,
    Effect.BREAKS,
    "past of {}",
    needs=(*FILES, LINK, DESTINATION),
    lasts=False,
    weight=0.6,
    not_with=(Variant.POSTGRES,),
)


@copies(needs_company=True)
def copy_boots_first(site, machine):
    """The members refuse the real machine, whose advice must bring it back."""
    if not _may_copy(site, machine):
        return
    copy = copy_of(site, machine)
    is_sole_voter = site.model.voters == {machine.name}
    is_exposed = (
        is_sole_voter and site.random.random() < 0.5 and waits.is_backed_up(write_witness(site))
    )
    machine.crash()
    logged = _size_of_log(copy)
    copy.start()
    if is_exposed:
        _require_wait(site, copy)
    site.patience.require(Broken.STATUS, SECONDS_MAX, lambda: _unmet(site, machine, copy), 1)
    has_waited = LogEvent.WAIT_ENDED.encode() in copy.log.read_bytes()[logged:]
    if is_sole_voter and site.has_backups and not has_waited:
        _start_beside_foreign_backups(site, machine)
    else:
        machine.start()
    if len(site.members) > 1:
        _require_end(site, machine, "runs beside its copy")
        if not operator.follow(site, [machine]) or copy.running:
            raise Violation(Broken.ADVICE, f"it does not end the copy: {machine.last_exit}")
    _settle(site, machine, copy)
    yield


@copies(needs_company=True)
def copy_boots_beside(site, machine):
    """The members refuse the copy, and the real machine keeps serving."""
    if not _may_copy(site, machine):
        return
    copy = copy_of(site, machine)
    _require_refused_join(site, machine, copy)
    is_exposed = site.model.voters == {machine.name} and waits.is_backed_up(write_witness(site))
    copy.start()
    if is_exposed:
        _require_wait(site, copy)
    if len(site.members) > 1:
        _require_end(site, copy, f"runs beside {machine.name}")
    else:
        _settle(site, copy, copy)
    _require_writes(site)
    machine.stop()  # or its warnings would take ten minutes to come and go
    machine.start()
    _settle(site, machine, copy)
    yield


@copies(members_min=2)
def replaced_member_returns(site, machine):
    """The old disk boots again, in the same machine or beside its successor."""
    if not _may_copy(site, machine) or site.model.margin(site.model.voters) < 0:
        return
    copy = copy_of(site, machine)
    membership.admit(site, machine)
    _require_writes(site)
    if site.random.random() < 0.5:
        copy.start()
        _require_end(site, copy, "runs, although it was replaced")
    else:
        machine.stop()
        successor = machine.move_data_aside()
        shutil.move(copy.data, machine.data)
        machine.start()
        _require_end(site, machine, "runs on the disk that was replaced")
        machine.erase()
        successor.rename(machine.data)
        run("sync", "--file-system", machine.disk.root)
        machine.start()
    _require_writes(site)
    yield


def _require_refused_join(site, machine, copy):
    """A clone that is given its original's join command must not claim to have joined."""
    if site.by_flags or len(site.members) == 1 or machine.name not in site.model.voters:
        return
    is_first_node = wording("join.is_first_node")
    membership.require_refused_join(site, machine, copy, wording("join.is_clone"), is_first_node)
    if read_member(copy.data).began is not Began.JOINED:  # the first node's needs no answer
        with dropping(f"iifname {copy.link.port}"):
            membership.require_refused_join(site, machine, copy, is_first_node)


def _may_copy(site, machine):
    if Variant.DNS in site.variants and len(site.members) > 1 and not machine.peer_flags:
        return False  # it listens at its name, which its copy cannot
    model = site.model
    is_plain = not (model.harms or model.exceeded or model.joining)
    has_company = site.has_backups or len(model.members) > 1
    is_needed = len(model.voters) == 2 and not model.is_pair  # nobody could replace it
    return (
        is_plain
        and has_company
        and not is_needed
        and model.members - {machine.name} <= model.healthy
    )


def copy_of(site, machine):
    """A stopped machine with other addresses, and an image that lacks the last writes."""
    copy = site.copy = site.copy or site.new_machine(COPY)
    own = [flag for flag in copy.flags if re.match("--(data-dir|.*(client|metrics)-urls)=", flag)]
    copy.flags = machine.flags
    copy.set_flags(*own)
    if copy.peer_flags:
        membership.set_peer_flags(site, copy, site.members)
    machine.stop()
    copy.erase()
    shutil.move(take_image(machine), copy.data)
    machine.start()
    _require_writes(site)
    return copy


def _size_of_log(machine):
    return machine.log.stat().st_size if machine.log.exists() else 0


def _require_wait(site, copy):
    if waits.can_read_backups(site, copy):
        with suppress(Undecided):
            waits.require_wait(site, copy, "a copy beside later backups")


def _keep_running(copy):
    """Its operator ends its wait by mistake, after which the other defences must still hold."""
    copy.supervise()
    if copy.is_waiting:
        waits.serve_anyway(copy)


def _start_beside_foreign_backups(site, machine):
    """The copy has continued the backups, so the real machine may take itself for the copy."""
    model = site.model
    model.harms = model.harms | {machine.name: {Harm.OUTDATED}}
    machine.start()

    def objection():
        if machine.is_waiting:
            waits.serve_anyway(machine)
        return "" if machine.status() or machine.last_exit else f"{machine.name} does not start"

    site.patience.require(Broken.STATUS, SECONDS_MAX, objection)
    model.harms = {}


def _unmet(site, machine, copy):
    """Why the copy has not taken the machine's place yet."""
    _keep_running(copy)
    if len(site.members) == 1:
        return copy.run("kvshim backup now").refusal
    other = next(member for member in site.members if member is not machine)
    is_sole_voter = site.model.voters == {machine.name}
    sign = "refuses-leader" if is_sole_voter else f"//{copy.link.peer_host}:"
    return "" if sign in str(other.status()) else f"{other.name} has not met the copy"


def _require_end(site, machine, otherwise):
    def objection():
        if machine is site.copy:
            _keep_running(machine)
        ended = machine.last_exit
        return "" if ended and ended.code == NEVER_AGAIN else f"{machine.name} {otherwise}: {ended}"

    site.patience.require(Broken.NOT_REFUSED, SECONDS_MAX, objection, 1)


def _require_writes(site):
    for member in site.members:
        site.patience.require(Broken.NO_WRITES, SECONDS_MAX, partial(site.write_error, member.name))


def _settle(site, machine, copy):
    """The copy of a single node meets it only in the backups, whose warning must end the copy."""

    def objection():
        _keep_running(copy)
        if machine is not copy or copy.status():  # the advice of a wait would end it too early
            operator.follow(site, [machine])
        return f"{machine.name} has not advised to stop the copy" if copy.is_enabled else ""

    _require_writes(site)
    site.patience.require(Broken.STATUS, 2 * SECONDS_MAX, objection, 3)
