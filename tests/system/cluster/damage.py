"""Clusters whose members lose parts of their logs."""

import subprocess
from contextlib import closing

from kvshim.logs import LogEvent
from raft.storage.format import SECTORS_VERSION
from raft.storage.summary import summarize
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member

KEYS = [b"key-%02d" % number for number in range(20)]
MANY_ELECTIONS_SECONDS = 3


def formed(form: FormCluster, count: int, log_format: int = SECTORS_VERSION, **more) -> Cluster:
    cluster = form(count, **more)

    def is_upgraded() -> bool:
        logs = [summarize(member.data_dir / "raft.db") for member in cluster.members]
        return all(log is not None and log.format_version == log_format for log in logs)

    wait_until(is_upgraded, 30, cluster.log_tails)
    return cluster


def put_all(member: Member) -> None:
    with closing(EtcdClient(member.target)) as client:
        for key in KEYS:
            client.put(key, b"value of " + key)


def flip_a_bit_of_the_last_write(member: Member) -> None:
    file = member.data_dir / "raft.db-entries"
    content = bytearray(file.read_bytes())
    content[content.index(b"value of " + KEYS[-1])] ^= 1
    file.write_bytes(content)


def keys_at(member: Member) -> list[bytes]:
    with closing(EtcdClient(member.target)) as client:
        return [pair.key for pair in client.range(b"key-", range_end=b"key.").kvs]


def wait_logged(member: Member, event: LogEvent) -> None:
    wait_until(lambda: event in member.log.read_text(), 30, member.tail)


def refusal_of(cluster: Cluster, member: Member) -> str:
    command = member.command(cluster.initial_cluster(), "existing")
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 1, ended.stderr
    return ended.stderr[f"\n{ended.stderr}".rindex("\nkvshim: ") :]
