"""The jobs that are counted. Each gets a site of its own, and yields its costs by name."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import psutil

from bench.cold.card import JobCost
from bench.cold.sites import ColdSite
from bench.cold.workload import COMPACTION_SECONDS, JOB_SECONDS_MAX
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.volume import volume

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

    yield "compaction", site.measure(compact)


def content_hash(site: ColdSite) -> Costs:
    """What each member reads for a comparison."""
    load = site.start()
    request = pb.HashKVRequest(revision=load.write(1))
    yield "hash", site.measure(partial(load.call, "Maintenance/HashKV", request, pb.HashKVResponse))


def scrub(site: ColdSite) -> Costs:
    site.start()
    yield "scrub", site.measure(partial(site.run_timed_job, "scrub"))


def snapshot_save(site: ColdSite) -> Costs:
    site.start()

    def save() -> None:
        stream = site.etcd.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
        assert sum(map(len, stream(b"", timeout=JOB_SECONDS_MAX))) > site.case.store_mib << 19

    yield "save", site.measure(save)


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
        member.wait_started(has_caught_up, JOB_SECONDS_MAX, every=0.5)

    yield "catch-up", site.measure(join)


def backup(site: ColdSite) -> Costs:
    """A full backup to another disk, which also replays the changes since the previous one."""
    destination = site.stack.enter_context(volume(site.folder / "backups")).path / "kvshim"
    destination.mkdir()
    load = site.start(f"--backup-to={destination}")
    site.wait(lambda: site.metric("kvshim_backup_last_verified_timestamp_seconds"))
    load.live(site.case.changes_seconds)
    site.wait(lambda: not site.metric("kvshim_backup_lag_seconds"))
    site.wait(lambda: not psutil.Process(site.node.pid).children())
    yield "backup", site.measure(partial(site.kvshim, "backup", "now"))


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
