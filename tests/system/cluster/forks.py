"""A real voter and its standby, with different histories."""

import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from kvshim.admin.status_codes import StatusCode
from kvshim.machine.facts.local_node import ask_node
from tests.support.terminal import commands_in
from tests.system.cluster.backup_checks import SECONDS_MAX, wait_sender
from tests.system.cluster.clients import client, put_when_serving
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.cluster.outdated import serve_anyway


def keys(node: Node) -> set[bytes]:
    with client(f"127.0.0.1:{node.client}") as etcd:
        return {each.key for each in etcd.range(b"a", range_end=b"{").kvs}


@contextmanager
def forked_nodes(tmp_path: Path, flags: Sequence[str]) -> Iterator[tuple[Node, Node]]:
    """The voter has reused a term, and written `new`. Only the standby has `lost`."""
    voter, standby = Node(tmp_path, "one", *flags), Node(tmp_path, "two", *flags)
    has_backups = any(flag.startswith("--backup-to") for flag in flags)
    try:
        voter.start()
        put_when_serving(voter, b"both")
        join_all(voter, [standby])
        wait_on_nodes(lambda: any(standby.data.glob("kv-[2-9].db")), standby.tail)
        voter.stop_cleanly(SECONDS_MAX)
        image = shutil.copytree(voter.data, tmp_path / "image")
        voter.start()
        for _ in range(10):
            put_when_serving(voter, b"lost")
        wait_on_nodes(lambda: b"lost" in keys(standby), standby.tail)
        if has_backups:
            wait_sender(voter.data, after=time.time())
        voter.stop_cleanly(SECONDS_MAX)
        voter.data.rename(image.with_name("right"))
        image.rename(voter.data)
        voter.start()
        if has_backups:
            serve_anyway(voter)
        put_when_serving(voter, b"new")
        yield voter, standby
    finally:
        for node in (voter, standby):
            if node.running:
                node.kill()


def wait_for_choices(node: Node) -> list[str]:
    def choices() -> list[str]:
        causes = [
            each
            for each in ask_node(node.data).health.causes
            if each.code == StatusCode.REFUSES_LEADER
        ]
        found[:] = [command for each in causes for command in commands_in(each.advice)]
        return found

    found: list[str] = []
    wait_on_nodes(lambda: len(choices()) == 2, lambda: f"{found} {node.tail()}")
    return found
