"""With the longest `--backend-batch-interval`, or only Leases to write, members commit rarely."""

import re
import time

from tests.support.waiting import repeating, wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import command

QUIET_SECONDS = 6
"""Longer than the periods of the role check, the checkpoint thread and the backups' uploads."""


def metric(member, name):
    return float(re.search(rf"^{name} (\S+)$", member.page("/metrics")[1], re.MULTILINE)[1])


def commits(cluster):
    name = "etcd_disk_backend_commit_duration_seconds_count"
    return [metric(member, name) for member in cluster.members]


def test_nothing_frequent_commits_and_a_crash_loses_nothing(form, tmp_path):
    (tmp_path / "backups").mkdir()
    cluster = form(3, "--backend-batch-interval=1h", f"--backup-to={tmp_path}/backups")
    first, keys = cluster.members[0], []

    def write():
        keys.append(b"/key/%05d" % len(keys))
        etcd.put(keys[-1], b"value")

    def writes_without_a_commit():
        before, until = commits(cluster), time.monotonic() + QUIET_SECONDS
        while time.monotonic() < until:
            lease = etcd.grant(60).ID
            etcd.put(b"/event", b"", lease=lease)
            etcd.revoke(lease)
            write()
            assert etcd.range(keys[-1]).count == 1
            assert metric(first, "etcd_debugging_mvcc_keys_total") == len(keys)
            if commits(cluster) != before:
                return False
            time.sleep(0.3)
        return True

    with client(first.target) as etcd:
        wait_until(writes_without_a_commit, 90, cluster.log_tails)
        assert keys[-1].decode() in command(
            "sql", "SELECT max(key) FROM objects", f"--data-dir={first.data_dir}"
        )
        for _ in range(5):
            write()
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        cluster.restart(member)
    cluster.wait_leader(everyone=True)
    for member in cluster.members:
        with client(member.target) as etcd:
            assert [pair.key for pair in etcd.list_prefix(b"/key/").kvs] == keys


def test_leases_cause_no_commit_by_default_and_survive_a_crash(form):
    cluster = form(1)
    (node,), key, values = cluster.members, b"/registry/leases/kube-system/k3s", []

    def renew():
        values.append(b"renewal-%05d" % len(values))
        renewed = etcd.put(key, values[-1]).header.revision
        etcd.put(b"/registry/masterleases/10.0.0.1", b"", lease=etcd.grant(15).ID)
        etcd.range_stream(b"/registry/", b"/registry0", revision=renewed)  # a check of its cache

    def renews_without_a_commit():
        before = commits(cluster)
        with repeating(renew, every=0.2):
            time.sleep(3)
        return commits(cluster) == before

    with client(node.target) as etcd:
        wait_until(renews_without_a_commit, 60, cluster.log_tails)
        query = "SELECT max(version) FROM objects"
        assert str(len(values)) in command("sql", query, f"--data-dir={node.data_dir}").split()
        renew()
        renew()
    node.kill()
    cluster.restart(node)
    cluster.wait_leader(everyone=True)
    with client(node.target) as etcd:
        assert etcd.range(key).kvs[0].value == values[-1]
