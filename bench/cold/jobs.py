"""The jobs that are counted. Each gets a site of its own, and yields its costs by name."""

import os
from collections.abc import Callable, Iterator
from functools import partial

from bench.cold.card import HOUR_SECONDS, JobCost
from bench.cold.sites import ColdSite
from bench.cold.workload import COMPACTION_SECONDS, JOB_SECONDS_MAX
from bench.load import LoadError
from kvshim.cluster.integrity.divergence import (
    CONTENT_SECONDS_MAX,
    CONTENT_SECONDS_MIN,
    CONTENT_SHARE,
)
from kvshim.cluster.integrity.scrubber import PASS_INTERVAL_SECONDS
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.volume import volume

CATCH_UP_SECONDS_MAX = 900.0

Costs = Iterator[tuple[str, JobCost]]


def list_values(site: ColdSite) -> Costs:
    yield "list", site.measure(partial(site.start().list_all, keys_only=False))


def list_keys(site: ColdSite) -> Costs:
    yield "keys", site.measure(partial(site.start().list_all, keys_only=True))


def compaction(site: ColdSite) -> Costs:
    """Remove the versions of five minutes, and keep those of the next five."""
    load = site.start()
    revision = load.write(COMPACTION_SECONDS)
    load.write(COMPACTION_SECONDS)

    def compact() -> None:
        load.compact(revision)
        site.settle()

    yield "compaction", site.measure(compact).every(COMPACTION_SECONDS)


def content_hash(site: ColdSite) -> Costs:
    """What each member reads for a comparison. By default, etcd makes none."""
    load = site.start()
    request = pb.HashKVRequest(revision=load.write(1))
    cost = site.measure(partial(load.call, "Maintenance/HashKV", request, pb.HashKVResponse))
    pause = min(max(CONTENT_SECONDS_MIN, CONTENT_SHARE * cost.card_seconds), CONTENT_SECONDS_MAX)
    yield "hash", cost if site.node.kind is Kind.ETCD else cost.every(pause + cost.card_seconds)


def scrub(site: ColdSite) -> Costs:
    site.start()

    def run() -> None:
        (request := site.folder / "scrub").touch()
        site.wait(lambda: not request.exists())

    yield "scrub", site.measure(run).every(PASS_INTERVAL_SECONDS)


def snapshot_save(site: ColdSite) -> Costs:
    """For etcd, this is the hourly backup."""
    site.start()

    def save() -> None:
        stream = site.etcd.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
        assert sum(map(len, stream(b"", timeout=JOB_SECONDS_MAX))) > site.case.store_mib << 19

    cost = site.measure(save)
    yield "save", cost.every(HOUR_SECONDS) if site.node.kind is Kind.ETCD else cost


def catch_up(site: ColdSite) -> Costs:
    """An empty member gets a snapshot. Counts both sides, until the member has applied it."""
    load, leader, member = site.start(), site.node, site.add_node("b")
    own_id = site.etcd.status().header.member_id
    moved = pb.MemberUpdateRequest(ID=own_id, peerURLs=[leader.peer_url])
    load.call("Cluster/MemberUpdate", moved, pb.MemberUpdateResponse)
    added = pb.MemberAddRequest(peerURLs=[member.peer_url], isLearner=True)
    load.call("Cluster/MemberAdd", added, pb.MemberAddResponse)
    revision = load.write(1)

    def has_caught_up() -> bool:
        status = member.status()
        return status is not None and status.header.revision >= revision

    def join() -> None:
        member.start(f"a={leader.peer_url},b={member.peer_url}", "existing")
        member.wait_started(has_caught_up, CATCH_UP_SECONDS_MAX, every=0.5)

    yield "catch-up", site.measure(join)


def backup(site: ColdSite) -> Costs:
    """Backups to another disk, from one full backup to the next, on the node's own schedule."""
    destination = site.stack.enter_context(volume(site.folder / "backups")).path / "kvshim"
    destination.mkdir()
    (clock := site.folder / "hours").touch()
    hourly = ["--backup-copy-interval=1h"] if site.case.changes_seconds else []
    load = site.start(f"--backup-to={destination}", *hourly)

    def live(seconds: float) -> None:
        load.live(seconds)
        site.wait(lambda: not site.metric("kvshim_backup_lag_seconds"))

    def reach(hour: int, event: str, count: int) -> None:
        os.truncate(clock, hour)
        site.wait(lambda: _backup_events(site, event) == count, every=5)  # a scrape costs CPU

    reach(0, LogEvent.BACKUP_COPIED, 1)
    live(site.case.changes_seconds or HOUR_SECONDS)
    interval = site.metric("kvshim_backup_copy_interval_seconds") or HOUR_SECONDS  # 0.5.0 has none
    hours = round(interval / HOUR_SECONDS)
    if hours > 1:
        cost = site.measure(partial(reach, 1, LogEvent.CHANGES_READ_BACK, 1))
        yield "read-back", cost.every(interval / (hours - 1))
        live(interval - HOUR_SECONDS)
    yield "backup", site.measure(partial(reach, hours, LogEvent.BACKUP_COPIED, 2)).every(interval)


def _backup_events(site: ColdSite, event: str) -> int:
    """How often the node has logged this. Raises `LoadError` if a backup has failed."""
    count = site.node.log.read_text().count(event)
    failures = site.metric("kvshim_backup_failures_total")
    if failures or LogEvent.BACKUP_NOT_PROVED in site.node.log.read_text():
        raise LoadError(f"a backup has failed:\n{site.node.tail()}")
    return count


JOBS: dict[str, Callable[[ColdSite], Costs]] = {
    "list": list_values,
    "keys": list_keys,
    "compaction": compaction,
    "hash": content_hash,
    "scrub": scrub,
    "save": snapshot_save,
    "catch-up": catch_up,
    "backup": backup,
}
NOT_IN_ETCD = ("scrub", "backup")
