"""Moves a running node's directory, and follows the advice of its status."""

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import ETCDCTL
from tests.support.terminal import command_in, paste, paste_all, restore_in
from tests.system.cluster.backup_checks import SECONDS_MAX
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import run, wait_on_nodes
from tests.system.cluster.small_disk import has_reserve

REFUSAL = "etcdserver: unhealthy cluster"


def started(node, stack):
    node.start()
    stack.callback(lambda: node.running and node.kill())
    wait_on_nodes(lambda: node.status() and has_reserve(node.data), node.tail)
    return node


def move(node, target, meanwhile=lambda: None):
    """What `mv` to another disk and `ln -s` do. The copy lacks what is written `meanwhile`."""
    source = node.data_dir.resolve()
    while_paused(node, f"cp -a {source} {target}")
    meanwhile()
    while_paused(node, f"rm -r {source} && ln -sfn {target} {node.data_dir}")


def while_paused(node, command):
    node.pause()
    paste(command)
    node.resume()


def advice_of(node, data_dir=None):
    def status():
        return run("status", "--data-dir", str(data_dir or node.data_dir), code=None).stdout

    wait_on_nodes(lambda: "[files-lost]" in status(), status)
    return status()


def wait_for_refusal(node):
    """The node has noticed that its log was deleted."""
    wait_on_nodes(lambda: LogEvent.LOG_DELETED in node.log.read_text(), node.tail)
    with client(node.target) as etcd, pytest.raises(grpc.RpcError, match=REFUSAL):
        etcd.put(b"refused", b"")


def save_as_advised(advice, node, etcdctl_options=""):
    """Saves the snapshot, and stops the node."""
    save = command_in(advice, "snapshot", "save").removeprefix("etcdctl ")
    paste(f"{ETCDCTL} --endpoints={node.target} {etcdctl_options} {save}")
    node.stop_cleanly(SECONDS_MAX)


def restore_as_advised(advice, node, etcdctl_options=""):
    """Leaves the node stopped. Returns the output of the restore."""
    save_as_advised(advice, node, etcdctl_options)
    return paste_all(*restore_in(advice))
