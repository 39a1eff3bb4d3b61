"""Machines that go back to an earlier image of their disks."""

import shutil
import signal
import time
from contextlib import ExitStack

from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from tests.system.weeks.model import BACKUPS, EVERYONE, Effect, Harm
from tests.system.weeks.steps.harm import (
    at_its_end,
    harming,
    take_image,
    write_witness,
)
from tests.system.weeks.steps.step import DESTINATION, FILES, step
from tests.system.weeks.verdicts import Broken, Limit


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
        is_backed_up = model.witness and BACKUPS in model.witness.holders
        if is_backed_up or not site.has_backups:
            break
    highest = site.ledger.revision
    if model.HOLDS_LOG:
        site.exceed(Limit.ROLLBACK)
        site.ledger.may_lose(after=revision)
    with ExitStack() as stopped:
        for machine, image in zip(machines, images, strict=True):
            stopped.enter_context(harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision))
            machine.erase()
            shutil.move(image, machine.data)

    def objection():
        is_raised = site.ledger.revision > highest + REVISIONS_SKIPPED
        return "" if is_raised else f"the revisions up to {highest} are used again"

    if is_backed_up and highest < REVISIONS_SKIPPED:
        site.patience.require(Broken.FORKED, 90, objection)
    yield


def _put_back_later(site, machine, image, revision):
    member_id = site.ids.get(machine.name)
    yield
    if site.is_id_of(machine.name, member_id) and machine.name not in site.model.joining:
        with harming(site, machine, Harm.ROLLBACK, signal.SIGKILL, revision):
            site.model.harms[machine.name] = {Harm.ROLLBACK}
            machine.erase()
            shutil.copytree(image, machine.data)
        time.sleep(6)
    shutil.rmtree(image)
