"""Faults of the share that holds the backups and the ballots, and of the heartbeat's service."""

import shutil
import time
from contextlib import suppress

from tests.support.waiting import WaitTimeout, wait_until
from tests.system.weeks import judge
from tests.system.weeks.model import NOBODY, Effect
from tests.system.weeks.network import run
from tests.system.weeks.site import NOTIFY_SECONDS
from tests.system.weeks.steps.step import DESTINATION, EXITS, step

outage = step(Effect.WARNS, DESTINATION, hits=NOBODY, seconds=3, alarms=True)


@outage
def share_down(site, _):
    site.share.disconnect()
    yield
    site.share.mount_afresh()


@outage
def share_full(site, _):
    used = shutil.disk_usage(site.share.server).used
    filler = site.share.server / "filler"
    run("mount", "-o", f"remount,size={used + (32 << 20)}", site.share.server)
    with suppress(OSError):
        filler.write_bytes(bytes(64 << 20))
    yield
    filler.unlink()
    run("mount", "-o", "remount,size=2g", site.share.server)


@step(Effect.WARNS, DESTINATION, hits=NOBODY, alarms=True, seconds=2 * NOTIFY_SECONDS)
def share_unmounted(site, _):
    """A joiner uses the bare mount point. Here all machines have the same one, and would follow.

    So the message is due before the next step, and the joiner's files vanish with this one.
    """
    site.share.unmount()
    run("mount", "-t", "tmpfs", "-o", "size=2g", "bare", site.share.path)
    yield
    site.share.mount_afresh()


@step(Effect.WARNS, DESTINATION, EXITS, hits=NOBODY, alarms=True, weight=3)
def share_hung(site, _):
    _hang_during_upload(site.share)
    yield
    site.share.resume()


@step(Effect.WARNS, DESTINATION, EXITS, hits=NOBODY)
def share_mounted_afresh(site, _):
    """Calls to the old mount keep hanging."""
    _hang_during_upload(site.share)
    time.sleep(5)
    site.share.mount_afresh()
    yield
    site.share.resume()


@step(Effect.WARNS, hits=NOBODY, lasts=False, seconds=0, weight=0.7)
def heartbeat_check_deleted(site, _):
    if site.model.must_write and "a" in site.model.healthy:
        site.inbox.body = b"OK (not found)"
        yield
        judge.require_message(site, "the deleted check", len(site.inbox.messages))
        site.inbox.body = b"OK"


def _hang_during_upload(share):
    with suppress(WaitTimeout):
        wait_until(lambda: any(share.server.glob("unfinished/*")), 3, every=0.005)
    share.hang()
