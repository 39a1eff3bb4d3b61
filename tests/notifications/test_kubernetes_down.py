"""Real members notice that Kubernetes has stopped writing, and one of them says so."""

import subprocess
import threading
import time
from contextlib import contextmanager, suppress

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from tests.support.datastore import Datastore, Kind
from tests.support.program import KVSHIM
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@contextmanager
def control_plane(member):
    """Renews a lease during the block, and for more looks than a commit takes."""
    stopped, renewals = threading.Event(), []

    def renew():
        with client(member.target) as etcd:
            while not stopped.wait(0.1):
                with suppress(grpc.RpcError):
                    renewals.append(etcd.put(b"/registry/leases/kube-node-lease/one", b"x"))

    (thread := threading.Thread(target=renew)).start()
    try:
        wait_until(lambda: len(renewals) > 30, 60)
        yield
    finally:
        stopped.set()
        thread.join()


def test_one_message_tells_of_a_stopped_control_plane_and_one_of_its_return(receiver, tmp_path):
    flags = "--setup-for=k3s", "--kubernetes-down-after=4s", *receiver.flags("3s")
    with Cluster(3, tmp_path, *flags) as cluster:
        leader = cluster.start()

        def all_say(*codes):
            return [wait_for_verdict(each.data_dir, 1, *codes) for each in cluster.members]

        with control_plane(leader):
            all_say()
        assert [len(causes) for causes in all_say("kubernetes-down")] == [1, 1, 1]
        assert "journalctl -u k3s" in receiver.wait("problem", "[kubernetes-down]").body
        with control_plane(leader):
            all_say()
            receiver.wait("resolved", "[kubernetes-down]")
        assert len(receiver.of("problem", "[kubernetes-down]")) == 1


def test_power_cut_ends_neither_the_warning_nor_its_notification(receiver, tmp_path):
    flags = "--setup-for=k3s", "--kubernetes-down-after=6s", *receiver.flags("1s")
    with Cluster(1, tmp_path, *flags) as cluster:
        node = cluster.start()
        with control_plane(node):
            pass
        receiver.wait("problem", "[kubernetes-down]")
        wait_until(lambda: LogEvent.NOTIFIED in node.log.read_text(), 60, node.tail)  # and saved
        node.kill()
        cluster.restart(node)
        wait_for_verdict(node.data_dir, 0)  # Kubernetes gets the whole time to start
        wait_for_verdict(node.data_dir, 0, "kubernetes-down")
        assert not receiver.of("resolved", "[kubernetes-down]")
        with control_plane(node):
            receiver.wait("resolved", "[kubernetes-down]")
        assert len(receiver.of("problem", "[kubernetes-down]")) == 1


def test_rehearsal_is_silent_even_with_the_flags_of_the_real_node(tmp_path):
    flags = ["--setup-for=k3s", "--kubernetes-down-after=2s"]
    snapshot, trial = tmp_path / "snapshot.db", Datastore(Kind.KVSHIM, tmp_path / "trial", flags)
    with Datastore(Kind.KVSHIM, tmp_path / "real") as real, client(real.target) as etcd:
        etcd.put(b"/registry/leases/kube-node-lease/one", b"x")
    export = ["export", f"--data-dir={real.data_dir}", snapshot]
    restore = ["restore", f"--from={snapshot}", f"--data-dir={trial.data_dir}", "--rehearse"]
    for words in (export, restore):
        subprocess.run([KVSHIM, *words], check=True, capture_output=True, timeout=120)
    with trial:
        time.sleep(6)  # nothing tells that a warning has not come
        codes = {cause.code for cause in ask_node(trial.data_dir).health.causes}
    assert "kubernetes-down" not in codes
