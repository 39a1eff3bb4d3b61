"""Clusters on thin links, for their tests and for `bench.thin_links`."""

import random
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc

from tests.support.datastore import Kind
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.links import Rule
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import Namespaces


@contextmanager
def across_internet(
    directory: Path, kind: Kind = Kind.KVSHIM, *, tls: bool = True
) -> Iterator[Cluster]:
    """Three members in namespaces, each of which has acknowledged a write."""
    flags = ["--peer-auto-tls"] if tls else []
    with Cluster(3, directory, *flags, kind=kind, network=NetworkKind.NAMESPACES) as cluster:
        assert isinstance(cluster.links, Namespaces)
        cluster.links.resemble_internet()
        for member in cluster.members:
            member.peer_scheme = "https" if tls else "http"
        cluster.start()
        wait_writes(cluster.members, 10)
        yield cluster


def line(bits_per_second: int) -> Rule:
    """A shared line with round trips of 20 ms while it is idle."""
    return Rule(bits_per_second=bits_per_second, delay_seconds=0.01)


def put(member: Member, size: int) -> bool:
    """Put a value that cannot be compressed; whether that was acknowledged."""
    try:
        with client(member.target) as etcd:
            etcd.put(b"key", random.Random(size).randbytes(size))
    except grpc.RpcError:
        return False
    return True


def wait_writes(members: list[Member], size: int) -> None:
    """Wait until each member acknowledges a put."""
    for member in members:
        wait_until(lambda member=member: put(member, size), 60, member.tail)


def revision(member: Member) -> int:
    status = member.status()
    return status.header.revision if status else 0


def term(cluster: Cluster) -> int:
    return max(wait_until(m.status, 30, m.tail).raftTerm for m in cluster.members if m.running)


def received_bytes(member: Member) -> float:
    """All that has arrived from other members."""
    counters = r"^etcd_network_peer_received_bytes_total\S* (.*)"
    return sum(map(float, re.findall(counters, member.page("/metrics")[1], re.MULTILINE)))
