"""Whole nodes, with their real hooks and components, keep the rules of docs/dev/threads.md."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.system.cluster import joined_nodes
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SITE = """
import pathlib, sys

if "--name" in sys.orig_argv:  # a node
    sys.path.append({root!r})
    from tests.support.thread_rules import ThreadRules

    rules = ThreadRules(lambda _, text: print(text, file=report, flush=True)).__enter__()
    name = sys.orig_argv[sys.orig_argv.index("--name") + 1]
    report = pathlib.Path(__file__).with_name(name).open("a")
"""
ALL = {"key": b"k", "range_end": b"l"}


def use(node: Node) -> bool:
    """Make short and long writes and reads, under a watch."""
    with grpc.insecure_channel(f"127.0.0.1:{node.client}") as channel:
        watch = pb.WatchRequest(create_request=ALL).SerializeToString()
        events = channel.stream_stream("/etcdserverpb.Watch/Watch")(iter([watch]), timeout=60)
        next(events)
        lease = node.ask("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600), pb.LeaseGrantResponse)
        for number in range(20):
            key = b"k%d" % number
            put = pb.PutRequest(key=key, value=bytes(20_000), lease=lease.ID)
            node.ask("KV/Put", put, pb.PutResponse)
            node.ask("KV/Range", pb.RangeRequest(key=key), pb.RangeResponse)
        next(events)
        revision = node.ask("KV/Range", pb.RangeRequest(**ALL), pb.RangeResponse).header.revision
        node.ask("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease.ID), pb.LeaseRevokeResponse)
        compact = pb.CompactionRequest(revision=revision, physical=True)
        node.ask("KV/Compact", compact, pb.CompactionResponse)
        node.ask("Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse)
        node.ask("Maintenance/Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)
    return bool(node.status())


def test_nodes_keep_the_rules_while_they_join_serve_and_fail_over(tmp_path, monkeypatch):
    (site := tmp_path / "site").mkdir()
    (site / "sitecustomize.py").write_text(SITE.format(root=str(Path(__file__).parents[3])))
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
    monkeypatch.setattr(joined_nodes, "KVSHIM", Path(sys.prefix, "bin", "kvshim"))  # not compiled
    a, b, c = nodes = [Node(tmp_path, name) for name in "abc"]
    with ExitStack() as running:
        for node in nodes:
            running.callback(node.kill)
        a.start()
        wait_on_nodes(lambda: use(a), a.tail)
        join_all(a, [b, c])
        wait_on_nodes(lambda: use(b) and b.voters() == c.voters() == 3, b.tail)
        a.kill()
        wait_on_nodes(lambda: use(c), c.tail)
    violations = "".join((site / node.name).read_text() for node in nodes)
    assert not violations, violations
