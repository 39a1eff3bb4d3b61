"""A real Prometheus with a cluster: each panel of the dashboard has data, and each alert fires."""

import json
import shutil
import signal
import sqlite3
import subprocess
import time
import urllib.parse
import urllib.request
from contextlib import ExitStack, contextmanager
from datetime import timedelta

import pytest
import yaml

from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.options import BackendOptions
from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind
from tests.support.ports import free_ports
from tests.support.process import Server, accepts
from tests.support.tls_clients import call_once
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.deploy.monitoring import ALERTS, DASHBOARD

SECONDS_MAX = 90.0
SOONER = {
    "[5m]": "[20s]",
    "> 60": "> 5",
    "> 3 * 3600": "> 40",
    "+ 2 * 3600": "+ 30",
    "> 300": "> 2",
}
DISK = "KvshimDiskNearlyFull"
SMALL_DISK = "size=400m"


class Prometheus(Server):
    """Scrapes every second. Its rules wait for seconds instead of minutes and hours."""

    def __init__(self, directory, targets):
        super().__init__(directory / "prometheus.log")
        rules = yaml.safe_load(ALERTS.read_text())
        for rule in rules["groups"][0]["rules"]:
            rule["for"] = "0s"
            for threshold, sooner in SOONER.items():
                rule["expr"] = rule["expr"].replace(threshold, sooner)
        (directory / "rules.yml").write_text(yaml.safe_dump(rules))
        scrape = {"job_name": "etcd", "static_configs": [{"targets": targets}]}
        (directory / "prometheus.yml").write_text(
            yaml.safe_dump(
                {
                    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                    "rule_files": ["rules.yml"],
                    "scrape_configs": [scrape],
                }
            )
        )
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        command = ["prometheus", f"--web.listen-address={self.address}"]
        command += [
            f"--config.file={directory}/prometheus.yml",
            f"--storage.tsdb.path={directory}/data",
        ]
        self.spawn(command)
        self.wait_started(lambda: accepts(port))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.terminate()

    def ask(self, query):
        asked = urllib.parse.urlencode({"query": query.replace("$job", "etcd")})
        try:
            with urllib.request.urlopen(f"http://{self.address}/api/v1/query?{asked}") as answer:
                return json.load(answer)["data"]["result"]
        except OSError:
            return []

    def wait_for(self, query):
        return wait_until(lambda: self.ask(query), SECONDS_MAX, query, every=0.5)

    def until_fires(self, alert):
        self.wait_for(f"ALERTS{{alertname='{alert}',alertstate='firing'}}")


@contextmanager
def small_disk(directory):
    directory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", SMALL_DISK, "none", directory], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", directory], check=True)


def store_of(node):
    (path,) = node.data.glob("kv-*.db")
    return path


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(400)
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus")
def test_dashboard_panels_have_data_and_alerts_fire_in_a_faulty_cluster(tmp_path, monkeypatch):
    place = tmp_path / "place"
    place.mkdir()
    flags = (f"--backup-to={place}", "--backup-copy-interval=5s", "--corrupt-check-time=1s")
    nodes = [Node(tmp_path, name, *flags) for name in ("one", "two", "three")]
    put = rpc_pb2.PutRequest(key=b"a", value=b"b")
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.kill)
        one, two, three = nodes
        one.start()
        wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
        join_all(one, [two, three])
        one.ask("KV/Put", put, rpc_pb2.PutResponse)
        (tmp_path / "prometheus").mkdir()
        (fourth,) = free_ports(1)
        targets = [f"127.0.0.1:{port}" for port in (*(node.metrics for node in nodes), fourth)]
        prometheus = stack.enter_context(Prometheus(tmp_path / "prometheus", targets))
        for panel in DASHBOARD["panels"]:
            for target in panel["targets"]:
                prometheus.wait_for(target["expr"])
        assert not prometheus.ask(f"ALERTS{{alertname!='{DISK}'}}")

        # One program reads for long, and another one is stopped by the system.
        reader = stack.enter_context(sqlite3.connect(store_of(two), isolation_level=None))
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM kv").fetchall()
        # Only a checkpoint notices the reader, and small writes postpone it for minutes.
        large = rpc_pb2.PutRequest(key=b"large", value=bytes(1 << 20))
        for _ in range(BackendOptions().checkpoint_bytes // len(large.value) + 1):
            one.ask("KV/Put", large, rpc_pb2.PutResponse)

        def write_and_look():
            one.ask("KV/Put", put, rpc_pb2.PutResponse)
            return prometheus.ask("ALERTS{alertname='KvshimWalPinned'}")

        wait_until(write_and_look, SECONDS_MAX, every=0)
        reader.execute("COMMIT")
        for _ in range(4):
            three.send_signal(signal.SIGSTOP)
            time.sleep(1)
            three.send_signal(signal.SIGCONT)
            time.sleep(0.2)
        prometheus.until_fires("KvshimStalls")

        # The place for backups is missing.
        place.rename(tmp_path / "away")
        one.ask("KV/Put", put, rpc_pb2.PutResponse)
        for alert in ("KvshimBackupsFail", "KvshimBackupsBehind", "KvshimBackupsUnproved"):
            prometheus.until_fires(alert)

        # A member's store is changed behind its back.
        with sqlite3.connect(store_of(three)) as outside:
            outside.execute("INSERT INTO leases VALUES (1, 3600, 0)")
        prometheus.until_fires("KvshimDataDiffers")
        prometheus.until_fires("KvshimAlarm")

        # A certificate expires in two days, on a small disk. Short-lived ones get no warning.
        monkeypatch.setattr("tests.support.certs.ISSUED_AGO", timedelta(days=363))
        stack.enter_context(small_disk(tmp_path / "small"))
        made = write_certs(tmp_path / "small" / "certs")
        small = stack.enter_context(
            Datastore(Kind.KVSHIM, tmp_path / "small" / "node", tls=made, metrics_port=fourth)
        )
        prometheus.until_fires("KvshimCertificateExpires")
        call_once(small.target, made.ca_cert, made.client_cert, made.client_key)
        prometheus.until_fires("KvshimClientCertificateExpires")
        (tmp_path / "small" / "filler").write_bytes(bytes(280 << 20))
        prometheus.until_fires(DISK)


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="needs Prometheus")
def test_alerts_fire_for_a_lost_member_and_then_a_lost_quorum(tmp_path):
    with Cluster(3, tmp_path) as cluster:
        cluster.start()
        cluster.wait_leader(everyone=True)
        targets = [f"127.0.0.1:{member.metrics_port}" for member in cluster.members]
        with Prometheus(tmp_path, targets) as prometheus:
            prometheus.wait_for("sum(etcd_server_has_leader) == 3")
            lost = "ALERTS{alertname=~'KvshimMemberDown|KvshimNoQuorum'}"
            wait_until(lambda: not prometheus.ask(lost), SECONDS_MAX, every=0.5)

            cluster.members[0].kill()
            prometheus.wait_for("count(ALERTS{alertname='KvshimMemberDown'}) == 1")
            cluster.members[1].kill()
            prometheus.until_fires("KvshimNoQuorum")
