"""For steps that change files. The harm stays in the model until the cluster has healed."""

import shutil
import signal
import time
from contextlib import contextmanager

from tests.system.weeks import waits
from tests.system.weeks.machine import EXISTING
from tests.system.weeks.model import BACKUPS, Effect, Harm, Witness
from tests.system.weeks.network import run
from tests.system.weeks.setups import Variant
from tests.system.weeks.steps.step import FILES, step
from tests.system.weeks.verdicts import Limit

at_once = step(Effect.WARNS, needs=FILES, lasts=False, seconds=4)
rarely = step(Effect.WARNS, needs=FILES, lasts=False, seconds=4, weight=0.4)
at_its_end = step(Effect.WARNS, "past of {}", needs=FILES, weight=1.5)


@contextmanager
def harming(site, machine, harm, how=signal.SIGTERM, image=0):
    """Stop the node for the block, and tell the model. A rollback keeps the revision `image`."""
    model = site.model
    if limit := model.limit_of(machine.name, harm):
        if not site.ledger.allows_loss:
            model.witness = write_witness(site)
        site.exceed(limit)
    if model.witness:
        model.witness.holders.discard(machine.name)
    machine.stop(how)
    model.wiped = model.wiped & model.harmed(Harm.FORGOT)
    model.harms = model.harms | {machine.name: {harm, *model.harms.get(machine.name, ())}}
    if harm is Harm.ROLLBACK:
        model.images[machine.name] = image
    if limit or site.ledger.allows_loss:
        site.ledger.may_lose(after=model.revision_kept(harm))
    yield
    run("sync", "--file-system", machine.disk.root)  # or a power cut would change the harm
    machine.start()


def begins_empty(site, machine):
    """Would it begin a new cluster on an empty disk, unless it sees backups?

    Founders would wait for each other.
    """
    listed = "".join(flag for flag in machine.flags if flag.startswith("--initial-cluster="))
    return not (EXISTING in machine.flags or "," in listed or Variant.POSTGRES in site.variants)


def is_last_founder(site, machine):
    """Founders that are all on empty disks cannot tell that from their first day."""
    unmounted = {each.machine for each in site.model.conditions if each.step == "unmounted-disk"}
    others = site.model.members - {machine.name}
    are_empty = others and others <= unmounted | site.model.harmed(Harm.FORGOT)
    return site.by_flags and are_empty and EXISTING not in machine.flags


@contextmanager
def emptying(site, machine):
    """For a machine that `begins_empty`, an empty disk is the oldest of all images."""
    if not site.ledger.allows_loss:
        site.model.witness = write_witness(site)
    site.exceed(Limit.ROLLBACK)
    site.ledger.may_lose(after=0)
    site.ledger.may_lack_users = True
    with harming(site, machine, Harm.ROLLBACK, signal.SIGKILL):
        site.model.harms[machine.name] = {Harm.ROLLBACK, Harm.OUTDATED}
        site.emptied.add(machine.name)
        yield


@contextmanager
def requiring_wait(site, machine):
    """The block starts a machine that `begins_empty` beside its backups. That excuses nothing.

    Its own requests pause, so that the answer of a node without a CPU leaves the week undecided.
    """
    client, ledger = site.clients[machine.name], site.ledger
    client.stop_writing()
    may_lack_users, ledger.may_lack_users = ledger.may_lack_users, True
    yield
    waits.require_wait(site, machine, "an empty disk beside its backups")
    ledger.may_lack_users = may_lack_users
    client.start()


def write_witness(site):
    revision = site.ledger.revision
    if not (key := site.write_anywhere()):
        return None
    written_ms = time.time() * 1000
    intact = [machine.name for machine in site.awake if machine.name not in site.model.harms]
    holders = {name for name in intact if site.has(name, key, serializable=False)}
    if site.has_backups and "wrong-clock" not in site.taken:
        site.patience.workers.sleep(3)
        status = site.awake[0].status() if site.awake else {}
        if status.get("healthy") and any(r["sent_ms"] > written_ms for r in status["backups"]):
            holders.add(BACKUPS)
    return Witness(key, holders, revision)


def take_image(machine, name="image"):
    transient = shutil.ignore_patterns("admin.sock", "backup-copy.*")
    return shutil.copytree(machine.data, machine.home / name, ignore=transient)
