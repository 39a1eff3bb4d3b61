"""Files that vanish, or are left over."""

import shutil
import signal
from contextlib import closing

from kvshim.logs import LogEvent
from kvshim.recovery.repairs.set_aside import copies_in
from kvshim.store.mvcc.offline import opened_store
from raft.storage.log_storage import LogStorage
from tests.system.weeks import membership, waits
from tests.system.weeks.model import Effect, Harm
from tests.system.weeks.network import run
from tests.system.weeks.site import say
from tests.system.weeks.steps.harm import (
    at_once,
    begins_empty,
    emptying,
    harming,
    is_last_founder,
    rarely,
    requiring_wait,
)
from tests.system.weeks.steps.step import FILES, only_raft, step
from tests.system.weeks.verdicts import Broken, Violation


@at_once
def lost_store(site, machine):
    with harming(site, machine, Harm.STORE, signal.SIGKILL):
        _delete(machine, site.random.choice(("kv-*.db*", "kv-*.db-wal")))
        if not any(machine.data.glob("kv-*.db")):
            site.storeless.add(machine.name)
    yield


@only_raft
@rarely
def lost_log(site, machine):
    with harming(site, machine, Harm.FORGOT, signal.SIGKILL):
        _delete(machine, "raft.db*")
    yield


@only_raft
@rarely
def lost_log_wal(site, machine):
    is_open = site.has(machine.name, b"any", serializable=True) is not None
    with harming(site, machine, Harm.FORGOT if is_open else Harm.LOG, signal.SIGKILL):
        _delete(machine, "raft.db-wal")
    yield


@rarely
def lost_disk(site, machine):
    if is_last_founder(site, machine):
        return
    model, old_id = site.model, site.ids.get(machine.name)
    forgetting = harming(site, machine, Harm.FORGOT, signal.SIGKILL)
    if begins_empty(site, machine) and waits.can_read_backups(site, machine):
        with requiring_wait(site, machine), forgetting:
            machine.erase()
            site.emptied.discard(machine.name)
        yield
        return
    with emptying(site, machine) if begins_empty(site, machine) else forgetting:
        machine.erase()
        if site.is_auto:
            model.wiped = model.wiped | {machine.name}
    is_undisturbed = machine.name not in model.under(*set(Effect) - {Effect.WARNS})
    is_only_doubt = model.doubtful == {machine.name} and not site.ledger.allows_loss
    if site.is_auto and model.must_write and is_undisturbed and is_only_doubt:
        membership.require_new_voter(site, machine, old_id)
    yield


@only_raft
@step(Effect.WARNS, needs=FILES, lasts=False, seconds=4, weight=0.4, members_min=3)
def unused_snapshot(site, machine):
    """The member stops with a deposed leader's snapshot, which is ahead of its log."""
    model = site.model
    is_one_of_three = len(model.voters) >= 3 and machine.name in model.voters
    if not is_one_of_three or model.healthy != model.members:
        return
    machine.stop()
    content = _plant_snapshot(machine.data)
    run("sync", "--file-system", machine.disk.root)
    logged = machine.log.stat().st_size
    machine.start()
    event = LogEvent.SNAPSHOT_SET_ASIDE.encode()
    text = f"{machine.name} has not set its unused snapshot aside"
    site.patience.require(
        Broken.LAST_COPY, 60, lambda: "" if event in machine.log.read_bytes()[logged:] else text
    )
    if not any(kept.read_bytes() == content for kept in copies_in(machine.data)):
        raise Violation(Broken.LAST_COPY, f"{machine.name} did not keep its unused snapshot")
    yield


def _plant_snapshot(directory):
    """Switch to a copy of the store, and move the old one ahead of the log. Returns its content."""
    with closing(LogStorage.open(directory / "raft.db")) as log:
        old, new = (directory / f"kv-{log.generation + more}.db" for more in (0, 1))
        for suffix in ("", "-wal"):
            shutil.copy(f"{old}{suffix}", f"{new}{suffix}")
        log.set_generation(log.generation + 1)
        with opened_store(old) as store, store.write() as batch:
            batch.set_applied(log.last_index + 100, log.hard_state.term - 1)
    return old.read_bytes()


def _delete(machine, pattern):
    say("  deleting", pattern)
    for path in machine.data.glob(pattern):
        path.unlink()
