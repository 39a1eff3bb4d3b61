"""Nodes that wait because their data is outdated, and machines that have lost their power."""

from dataclasses import replace
from pathlib import Path

import grpc

from kvshim.cluster.operator.admin_socket import AdminError
from kvshim.machine.facts.local_node import ask_node
from kvshim.store.backend.member_file import change_member
from tests.support.launcher import Launcher
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import SECONDS_MAX, kvshim
from tests.system.cluster.clients import client


def reboot(data_dir: Path) -> None:
    """Make the last run one of an earlier boot."""
    change_member(data_dir, lambda note: replace(note, boot_id="an earlier one"))


def is_waiting(data_dir: Path) -> bool:
    try:
        ask_node(data_dir)
    except AdminError as error:
        return says(error, wording("outdated.waiting"))
    return False


def wait_advice(node: Launcher) -> str:
    """What `kvshim status` prints, once the node waits. It is alive, but serves nobody."""
    wait_until(lambda: is_waiting(node.data_dir), SECONDS_MAX, node.tail, every=0.2)
    assert (node.page("/livez")[0], node.page("/readyz")[0]) == (200, 503)
    assert read(node, b"any", serializable=True) is None
    return kvshim("status", f"--data-dir={node.data_dir}", code=1)


def serve_anyway(node: Launcher) -> None:
    """Wait for the advice, and paste its command that ends the wait."""
    done = paste(command_in(wait_advice(node), "serve-anyway"))
    assert says(done.stdout, wording("outdated.ended"))


def read(node: Launcher, key: bytes, **options) -> list[bytes] | None:
    """The key's value, if it has one; None if the node does not answer."""
    try:
        with client(node.target) as etcd:
            return [pair.value for pair in etcd.range(key, **options).kvs]
    except grpc.RpcError:
        return None


def first_read(node: Launcher, key: bytes) -> list[bytes]:
    """The first answer that the node gives."""

    def look():
        node.require_running()
        return None if (found := read(node, key)) is None else [found]

    return wait_until(look, SECONDS_MAX, node.tail)[0]
