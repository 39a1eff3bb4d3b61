"""Machines that go back to an earlier image of their disks."""

import shutil
import signal
import time
from contextlib import ExitStack, suppress

from kvshim.store.backend.member_file import MemberNote, read_member
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from tests.system.weeks import waits
from tests.system.weeks.model import EVERYONE, Effect, Harm
from tests.system.weeks.steps.harm import (
    at_its_end,
    harming,
    take_image,
    write_witness,
)
from tests.system.weeks.steps.step import DESTINATION, FILES, step
from tests.system.weeks.verdicts import Broken, Limit, Undecided


@at_its_end
def stopped_image(site, machine):
    if machine.name not in site.model.harmed(*Harm):
        revision = site.revision_of(machine.name)
        machine.stop()
        image = take_image(machine)
        machine.start()
        yield from _put_back_later(site, machine, image, revision)


@at_its_end
def live_image(site, machine):
    if machine.name not in site.model.harmed(*Harm) and machine.running:
        revision = site.revision_of(machine.name)
        time.sleep(0.2)  # a leader may apply an entry before its own log has it
        machine.send_signal(signal.SIGSTOP)
        time.sleep(0.2)
        image = take_image(machine)
        machine.send_signal(signal.SIGCONT)
        yield from _put_back_later(site, machine, image, revision)


@step(Effect.WARNS, needs=FILES, hits=EVERYONE, lasts=False, seconds=4, weight=0.4)
def all_images(site, _machine):
    """All machines go back together, so only the backups can show it."""
    model, machines = site.model, site.named(site.model.members)
    if model.healthy != model.members or model.exceeded or model.is_held(DESTINATION):
        return
    revision = min(site.revision_of(name) for name in model.voters)
    for machine in machines:
        machine.stop(signal.SIGKILL)
    images = [take_image(machine, "image-of-all") for machine in machines]
    for machine in machines:
        machine.start()
    site.patience.require(
        Broken.NO_WRITES, 60, lambda: "" if site.write_anywhere() else "nobody writes"
    )
    for _ in range(10):  # after a start, it takes a while until a member sends backups
        model.witness = write_witness(site)
        is_backed_up = waits.is_backed_up(model.witness)
        if is_backed_up or not site.has_backups:
            break
    highest = site.ledger.revision
    if model.HOLDS_LOG:
        site.exceed(Limit.ROLLBACK)
        site.ledger.may_lose(after=revision)
    with ExitStack() as stopped:
        for machine, image in zip(machines, images, strict=True):
            stopped.enter_context(harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision))
            _boot_from(site, machine, image)
            shutil.rmtree(image)

    def objection():
        for machine in site.named(model.harmed(Harm.OUTDATED)):
            if machine.is_waiting:
                waits.serve_anyway(machine)
        is_raised = site.ledger.revision > highest + REVISIONS_SKIPPED
        return "" if is_raised else f"the revisions up to {highest} are used again"

    if is_backed_up and highest < REVISIONS_SKIPPED:
        site.patience.require(Broken.FORKED, 90, objection)
    yield


def _put_back_later(site, machine, image, revision):
    model, member_id = site.model, site.ids.get(machine.name)
    members, was_sole_voter = set(model.members), model.voters == {machine.name}
    yield
    if site.is_id_of(machine.name, member_id) and machine.name not in site.model.joining:
        earlier_witness = model.witness
        with harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision):
            model.harms[machine.name] = {Harm.ROLLBACK}
            _boot_from(site, machine, image)
            if len(members) == 1 and members != model.members:  # another node sends its backups
                model.harms[machine.name] = {Harm.ROLLBACK, Harm.OUTDATED}
        has_proof = model.witness is not earlier_witness and waits.is_backed_up(model.witness)
        is_exposed = was_sole_voter and has_proof and waits.can_read_backups(site, machine)
        if is_exposed and not _shows_power_cut(image):
            with suppress(Undecided):
                waits.require_wait(site, machine, "a stopped image beside later backups")
        time.sleep(6)
    shutil.rmtree(image)


def _boot_from(site, machine, image):
    """To a node, a live image is a power cut that lost writes. Under an hour needs no person."""
    is_of_old_cluster = _note(image).cluster_id != _note(machine.data).cluster_id
    may_seem_old = {"wrong-clock", "large-store"}.intersection(site.taken)
    if not _shows_power_cut(image) or is_of_old_cluster or may_seem_old:
        site.model.harms[machine.name] = {Harm.OUTDATED, *site.model.harms[machine.name]}
    machine.erase()
    shutil.copytree(image, machine.data)
    machine.reboot()


def _shows_power_cut(image):
    """A stopped image does, if the node was killed or has not seen its backups since a cut."""
    return _note(image).running or _note(image).had_power_cut


def _note(directory):
    return read_member(directory) or MemberNote()
