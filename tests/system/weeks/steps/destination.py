"""Faults of the share or bucket with the backups and ballots, and of the heartbeat's service."""

import time
from functools import partial

from tests.system.weeks import judge
from tests.system.weeks.model import NOBODY, Effect
from tests.system.weeks.network import run
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import NOTIFY_SECONDS
from tests.system.weeks.steps.step import DESTINATION, EXITS, step

of_destination = partial(
    step, Effect.WARNS, DESTINATION, hits=NOBODY, not_with=(Variant.NO_BACKUPS,)
)
of_folder = partial(of_destination, not_with=(Variant.NO_BACKUPS, Variant.BUCKET))


@of_destination(seconds=3, alarms=True)
def share_down(site, _):
    with site.destination.down():
        yield


@of_destination(seconds=3, alarms=True)
def share_full(site, _):
    with site.destination.full():
        yield


@of_folder(alarms=True, seconds=2 * NOTIFY_SECONDS)
def share_unmounted(site, _):
    """A joiner uses the bare mount point. Here all machines have the same one, and would follow.

    So the message is due before the next step, and the joiner's files vanish with this one.
    """
    site.destination.unmount()
    run("mount", "-t", "tmpfs", "-o", "size=2g", "bare", site.destination.path)
    yield
    site.destination.mount_afresh()


@of_folder(alarms=True, seconds=2 * NOTIFY_SECONDS, weight=0.5)
def share_unwritable(site, _):
    """Like `share_unmounted`, but a joiner cannot write to the mount point."""
    site.destination.unmount()
    run("mount", "-t", "tmpfs", "-o", "ro", "bare", site.destination.path)
    yield
    site.destination.mount_afresh()


@of_destination(EXITS, alarms=True, weight=3)
def share_hung(site, _):
    with site.destination.hung():
        yield


@of_folder(EXITS)
def share_mounted_afresh(site, _):
    """Calls to the old mount keep hanging."""
    with site.destination.hung():
        time.sleep(5)
        site.destination.mount_afresh()
        yield


@step(Effect.WARNS, hits=NOBODY, lasts=False, seconds=0, weight=0.7)
def heartbeat_check_deleted(site, _):
    if site.model.must_write and "a" in site.model.healthy:
        site.inbox.body = b"OK (not found)"
        yield
        judge.require_message(site, "heartbeat-check-deleted", len(site.inbox.messages))
        site.inbox.body = b"OK"
