"""In a pod of the Helm chart, advice is kubectl commands, and following it works."""

import shutil
from contextlib import closing

import pytest

from kvshim.advice.pod import ChartPod
from kvshim.backup.layout.names import FULL_BACKUPS, VERIFIED
from kvshim.serving.transport.client.grpcio_client import Credentials, EtcdSource
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.ports import free_ports
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.chart_pods import ChartPods
from tests.system.cluster.clients import put

pytestmark = [pytest.mark.nightly(part="clusters"), pytest.mark.timeout(600)]


def stored(member):
    with closing(EtcdClient(member.target)) as etcd:
        return [kv.value for kv in etcd.range(b"k").kvs]


def status_with(pods, word):
    def look():
        output = pods.exec("db-0", "kvshim status --all", check=False)
        return output if word in output else None

    return wait_until(look, 60, pods.log_tails, every=2)


def test_status_leads_back_from_too_few_replicas(tmp_path):
    with ChartPods(3, tmp_path) as pods:
        put(pods.start().target, b"k", b"kept")
        for member in pods.members[1:]:
            member.kill()

        first = next(step for step in steps_in(status_with(pods, "[no-quorum]")) if step.command)

        assert not first.loses
        pods.run(first.command)
        assert stored(pods.wait_leader(everyone=True)) == [b"kept"]


def test_copy_in_another_namespace_leaves_the_original_alone(tmp_path):
    with ChartPods(3, tmp_path) as pods:
        put(pods.start().target, b"k", b"kept")
        pods.wait_same_revision()
        original = pods.members[0]
        original.kill()  # as a copy of a live volume looks
        (original.data_dir / "admin.sock").unlink()
        peer_url = f"http://127.0.0.1:{free_ports(1)[0]}"
        copy = original.environment | {
            "KVSHIM_POD": "copy/db-0",
            "ETCD_DATA_DIR": str(shutil.copytree(original.data_dir, tmp_path / "copy")),
            "ETCD_LISTEN_PEER_URLS": peer_url,
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": peer_url,
        }

        refused = paste("timeout 20 kvshim", env=copy, check=False)
        assert refused.returncode == 1
        assert says(refused.stderr, wording("auto.copied_pod", namespace="copy"))

        stopped = copy | {"KVSHIM_STOP_0": "1"}
        compared = paste("kvshim recover", env=stopped, check=False)
        assert "-n shop" not in compared.stdout + compared.stderr
        paste("kvshim recover --from-this-node --yes", env=stopped)
        paste(f"kvshim export {tmp_path}/snapshot.db", env=stopped)
        assert b"kept" in (tmp_path / "snapshot.db").read_bytes()

        assert stored(pods.wait_leader()) == [b"kept"]


def follow(pods, steps):
    return "".join(pods.run(step.command) for step in steps if step.command)


def require_whole(pods):
    status_with(pods, "3 of 3 reached, 1 may fail")
    assert [stored(member) for member in pods.members] == [[b"kept"]] * 3


def test_advice_recovers_a_lost_majority_in_a_stopped_pod(tmp_path):
    with ChartPods(3, tmp_path) as pods:
        put(pods.start().target, b"k", b"kept")
        pods.wait_same_revision()
        pods.run("kubectl -n shop delete pvc data-db-1 data-db-2")
        pods.start_all()

        recovered = follow(pods, steps_in(status_with(pods, "--from-this-node")))
        start = command_in(pods.exec("db-0", "kvshim status", check=False))
        assert start in recovered
        follow(pods, steps_in(recovered))

        require_whole(pods)


@pytest.mark.parametrize("source", ["backups", "import", "snapshot"])
def test_pods_continue_from_data_that_a_stopped_pod_has_loaded(source, tmp_path):
    (backups := tmp_path / "backups").mkdir()
    with ChartPods(3, tmp_path, f"--backup-to={backups}") as pods:
        put(pods.start().target, b"k", b"kept")
        # Otherwise the sender may begin a second timeline, whose first backup the stop interrupts.
        wait_until(lambda: any(backups.glob(f"*/*/{FULL_BACKUPS}*{VERIFIED}")), 60, pods.log_tails)
        pods.exec("db-0", "kvshim backup now")
        pod, names = ChartPod("shop", "db-0"), [member.name for member in pods.members]
        pods.wait_same_revision()
        with EtcdSource.connected(pods.members[0].client_url, Credentials()) as server:
            list(server.save_snapshot(tmp_path / "snapshot"))
        pods.members[0].stop()
        pods.run(pod.stop(*names))
        pods.run(pod.delete_volumes("db-0"))
        pods.run(pod.start("db-0"))
        status_with(pods, "--initial-cluster")  # it waits, on an empty store
        pods.run(pod.stop("db-0"))
        assert "revision 2, verified" in pods.exec("db-0", "kvshim backup list")
        command = {
            "backups": f"kvshim restore --from {backups}",
            "import": f"cat {tmp_path}/snapshot | kvshim import -",
            "snapshot": f"cat {tmp_path}/snapshot | kvshim restore --from -",
        }[source]

        loaded = pods.exec("db-0", command)
        assert steps_in(pods.exec("db-0", command, check=False))[0].command == pod.start("db-0")
        follow(pods, steps_in(loaded))

        require_whole(pods)
