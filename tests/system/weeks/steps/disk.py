"""Disks that keep their data, but do not work."""

import os
import shutil
import time
from contextlib import contextmanager

from tests.support.waiting import repeating
from tests.system.weeks import waits
from tests.system.weeks.model import Effect, Harm
from tests.system.weeks.network import run
from tests.system.weeks.site import say
from tests.system.weeks.steps.harm import begins_empty, emptying, is_last_founder, requiring_wait
from tests.system.weeks.steps.step import DISK, EXITS, FILES, PROCESS, not_auto, only_raft, step
from tests.system.weeks.verdicts import Broken, Violation


@step(Effect.IMPAIRS, DISK, seconds=5)
def slow_disk(site, machine):
    machine.delay_syncs(site.random.choice((0.1, 0.3, 0.8)))
    yield
    machine.delay_syncs(0)


@step(Effect.IMPAIRS, DISK, seconds=5, weight=1.5)
def worsening_disk(site, machine):
    for seconds in (0.8, 2):
        machine.delay_syncs(seconds)
        time.sleep(8)
    machine.delay_syncs(5)
    yield
    machine.delay_syncs(0)


@step(Effect.IMPAIRS, DISK, seconds=6, alarms=True)
def frozen_disk(site, machine):
    assert machine.disk.root.is_mount()
    run("fsfreeze", "--freeze", machine.disk.root)
    yield
    run("fsfreeze", "--unfreeze", machine.disk.root)


@step(Effect.BREAKS, DISK, seconds=6)
def full_disk(site, machine):
    with _filled(machine.disk.root):
        yield
    site.may_exit_until[machine.name] = site.patience.fair_seconds + 10  # it may be stopping


@step(Effect.BREAKS, DISK, needs=FILES, seconds=4, alarms=True)
def read_only_disk(site, machine):
    """As ext4 does after an error. It takes a reboot."""
    assert machine.disk.root.is_mount()
    run("mount", "-o", "remount,abort", machine.disk.root)
    yield
    machine.crash()
    machine.disk.power_on()
    machine.reboot()
    machine.start()


@step(Effect.BREAKS, DISK, needs=FILES, seconds=4, alarms=True)
def dropped_disk(site, machine):
    """As when a USB disk drops out: reads fail too, and the node takes that for damage."""
    with repeating(lambda: site.has(machine.name, site.old_key, serializable=True), 0.002):
        machine.disk.cut()
        time.sleep(0.5)
    yield
    machine.crash()
    machine.disk.power_on()
    machine.reboot()
    machine.start()


hides_files = step(Effect.BREAKS, PROCESS, DISK, needs=(EXITS,), seconds=4, alarms=True, weight=0.4)


@not_auto  # the member would be replaced, as in `replaced_member_returns`
@only_raft
@hides_files
def unmounted_disk(site, machine):
    if is_last_founder(site, machine):
        return
    if not begins_empty(site, machine):
        unmounted = _hidden(site, machine, "*")
    elif waits.can_read_backups(site, machine, "unmounted-disk"):
        unmounted = _waiting_empty(site, machine)
    else:
        unmounted = _begun_empty(site, machine)
    with unmounted:
        yield


@only_raft
@hides_files
def mislaid_log(site, machine):
    if machine.name not in site.model.harms:
        with _hidden(site, machine, "raft.db*"):
            yield


@contextmanager
def _waiting_empty(site, machine):
    """Its backups keep it from beginning a cluster, so no write may be lost."""
    with requiring_wait(site, machine):
        machine.crash()
        disk = machine.move_data_aside()
        machine.start()
    yield
    if site.clients[machine.name].etcd.answers():
        raise Violation(Broken.NOT_REFUSED, f"{machine.name} has stopped waiting for its disk")
    _mount_again(site, machine, disk)
    machine.start()


@contextmanager
def _begun_empty(site, machine):
    """Nobody has named the flag that prevents this. The disk then covers the new cluster."""
    model, name = site.model, machine.name
    harms, was_emptied = model.harms.get(name, set()), name in site.emptied
    with emptying(site, machine):
        disk = machine.move_data_aside()
    yield
    _mount_again(site, machine, disk)
    model.harms[name] = {Harm.ROLLBACK, *harms}
    if not was_emptied:
        site.emptied.discard(name)
    if model.witness and not harms:
        model.witness.holders.add(name)
    machine.start()


def _mount_again(site, machine, disk):
    if site.random.random() < 0.5 and (machine.status() or machine.is_waiting):
        _cover_running_node(site, machine, disk)
    else:
        machine.crash()
        machine.erase()
        disk.rename(machine.data)
    run("sync", "--file-system", machine.disk.root)


def _cover_running_node(site, machine, disk):
    """The node must exit, or it would read one store and write to the other."""
    say("  the disk is mounted while the node runs")
    process, covered = machine.process, machine.move_data_aside()
    disk.rename(machine.data)
    objection = f"{machine.name} still runs, although another disk covers its data"
    site.patience.require(Broken.NOT_REFUSED, 10, lambda: objection * (process.poll() is None))
    machine.crash()
    shutil.rmtree(covered)


@contextmanager
def _hidden(site, machine, pattern):
    """The node must refuse to start without these files, and accept them when they are back."""
    machine.crash()
    (aside := machine.disk.root / "aside").mkdir(exist_ok=True)
    hidden = [path.rename(aside / path.name) for path in list(machine.data.glob(pattern))]
    machine.start()
    yield
    if hidden and site.has(machine.name, b"any", serializable=True) is not None:
        raise Violation(Broken.NOT_REFUSED, f"{machine.name} serves without its files {pattern}")
    machine.crash()
    for path in hidden:
        path.replace(machine.data / path.name)
    run("sync", aside)  # or a power cut would hide them again
    machine.start()


@contextmanager
def _filled(root):
    with (root / "filler").open("wb") as file:
        size, piece = 0, 1 << 30
        while piece >= 4096:
            try:
                os.posix_fallocate(file.fileno(), size, piece)
                size += piece
            except OSError:
                piece //= 2
    yield
    (root / "filler").unlink()
    run("sync", root)  # or a power cut would bring it back
