"""What happens as time passes."""

import time
from contextlib import suppress

import grpc

from tests.system.weeks import healing, judge, membership
from tests.system.weeks.model import NOBODY, Effect
from tests.system.weeks.site import NOTIFY_SECONDS, SCRUB_SECONDS
from tests.system.weeks.steps.step import step
from tests.system.weeks.verdicts import Broken

LOG_ENTRIES_KEPT = 5000
passes = step(Effect.NONE, hits=NOBODY, lasts=False, seconds=1)


@passes
def compaction(site, _):
    if voter := membership.other_voter(site):
        etcd = site.clients[voter.name].etcd
        with suppress(grpc.RpcError):
            etcd.compact(etcd.revision())
        yield


@passes
def full_backup(site, _):
    if voter := membership.other_voter(site):
        if site.model.is_calm:
            site.patience.require(
                Broken.BACKUPS, 90, lambda: voter.run("kvshim backup now").refusal, 3
            )
        else:
            voter.run("kvshim backup now", 10)
        yield


@passes
def scrub(site, _):
    time.sleep(SCRUB_SECONDS)
    yield


@passes
def log_truncated(site, _):
    """So many writes that an absent member needs a snapshot."""
    if site.model.must_write:
        etcd = site.clients[min(site.model.healthy & site.model.voters)].etcd
        deadline = time.monotonic() + 30
        for _ in range(LOG_ENTRIES_KEPT // 200 + 6):
            if time.monotonic() < deadline:
                for call in [etcd.put_later(b"/busy") for _ in range(200)]:
                    call.exception()
        yield


@passes
def quiet_day(site, _):
    if site.model.is_calm:
        healing.heal(site)
        time.sleep(NOTIFY_SECONDS / 2)  # for messages that are under way
        silence = judge.Silence(site)
        time.sleep(1.5 * NOTIFY_SECONDS)
        silence.check()
        yield
