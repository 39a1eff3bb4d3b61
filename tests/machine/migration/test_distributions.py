"""Effective settings, refusals and file edits. conformance/distributions runs whole plans."""

import errno
import json
import os
import socket
import sqlite3
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from kvshim.base.errors import KvshimError
from kvshim.base.progress import no_progress
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.k3s import steps
from kvshim.machine.kubernetes.sources import StoreEndpoint, StoreFiles
from kvshim.machine.kubernetes.steps import ENDPOINT, Distribution
from kvshim.machine.kubernetes.units import read_unit
from kvshim.machine.migration import preflight
from kvshim.machine.migration.way_back import way_back
from tests.machine.migration.made_up import ARGS, K0S, K3S, installed
from tests.support.distributions import (
    K0S_CONFIG,
    K3S_UNIT,
    SECRET,
    SNAP,
    k0s_files,
    k3s_files,
    microk8s_files,
)
from tests.support.messages import says, wording

DATABASE = f"postgres://k3s:{SECRET}@db.example.com/k3s?sslmode=disable&a=b"
KINE = K0S_CONFIG.replace("type: etcd", "type: kine")


def switched(root: Path, files: dict[str, str]) -> Distribution:
    """Run the step twice, as after an interruption."""
    script = "\n".join(installed(root, files).procedure().switch)
    assert SECRET not in script
    ignored = "systemctl() { :; }; k0s() { :; }; chown() { :; }"
    subprocess.run(["bash", "-ec", f"{ignored}\n{script}\n{script}"], check=True)
    found = find_distribution(root)
    assert found.external.url == ENDPOINT
    assert found.external.credentials.key_file.is_relative_to(root)
    return found


def test_each_source_of_k3s_settings_overrides_the_earlier_ones(tmp_path):
    layers = {
        f"{K3S_UNIT}.d/a.conf": "[Service]\nEnvironment=K3S_DATASTORE_ENDPOINT=URL",
        f"{K3S_UNIT}.env": "K3S_DATASTORE_ENDPOINT='URL'",
        K3S: "disable: a\ndisable: b\ndatastore-endpoint: URL",
        f"{K3S}.d/a.YML": "datastore-endpoint: URL",
        f"{K3S}.d/b.yaml": "datastore-endpoint: URL",
        **k3s_files("--datastore-endpoint", "URL"),
        f"{K3S_UNIT}.d/b.conf": "ExecStart=\nExecStart=k3s server --datastore-endpoint=URL",
    }
    installed(tmp_path, k3s_files() | {f"{K3S}.d/c.yaml.old": "datastore-endpoint: no"})
    for number, (name, text) in enumerate(layers.items()):
        url = f"http://127.0.0.1:{number}"
        assert installed(tmp_path, {name: text.replace("URL", url)}).external.url == url


@pytest.mark.parametrize(("plus", "prefix"), [("+", "/own"), ("", "/registry")])
def test_k3s_drop_in_extends_or_replaces_a_list(tmp_path, plus, prefix):
    files = {
        K3S: "kube-apiserver-arg: [etcd-prefix=own/]",
        f"{K3S}.d/a.yaml": f"kube-apiserver-arg{plus}: v=2",
    }
    assert installed(tmp_path, k3s_files() | files).prefix == prefix


def test_k3s_ignores_its_endpoint_beside_embedded_etcd(tmp_path):
    flags = ("-d", f"{tmp_path}/data", f"--datastore-endpoint={ENDPOINT}")
    found = installed(tmp_path, k3s_files(*flags) | {"data/server/db/etcd/member/wal/0": ""})
    assert found.external is None
    assert says(found.own_store, wording("migrate.ignores_endpoint"))


@pytest.mark.parametrize(
    "files",
    [
        k3s_files("--datastore-endpoint", DATABASE, "--datastore-cafile=/ca", "--cluster-init"),
        {
            K3S_UNIT: "ExecStart=k3s server \\\r\n# ours\r\n --datastore-endpoint \\\n; ours\n"
            f" {DATABASE} --token {SECRET}"
        },
        k3s_files("--server", "https://a:6443", f"--datastore-endpoint={DATABASE}"),
        {K3S_UNIT: f'ExecStart=k3s server -s a --token {SECRET} --datastore-endpoint="{DATABASE}"'},
        {K3S_UNIT: f"ExecStart=k3s server --datastore-endpoint {DATABASE}\\\n --token {SECRET}"},
    ],
)
def test_k3s_unit_loses_only_its_datastore_flags(tmp_path, files):
    other = "\nExecStartPre=test -s /etc/machine-id\n"
    found = switched(tmp_path, {K3S_UNIT: files[K3S_UNIT] + other})
    assert read_unit([tmp_path / K3S_UNIT]).words == ["k3s", "server", "--token", SECRET]
    assert (tmp_path / K3S_UNIT).read_text().endswith(other)
    assert found.old_store().url == DATABASE


@pytest.mark.parametrize(
    "config",
    [
        KINE,
        KINE.rstrip(),
        KINE.replace("\n", "\r\n"),
        yaml.dump(yaml.safe_load(KINE), indent=4),
        "spec: # ours\n  # none\n  api: {}\nkind: ClusterConfig\n",
    ],
)
def test_k0s_file_changes_only_in_its_storage(tmp_path, config):
    assert switched(tmp_path, k0s_files("--single") | {K0S: config}).prefix == "/registry"
    before, after = yaml.safe_load(config), yaml.safe_load((tmp_path / K0S).read_text())
    before["spec"]["storage"] = after["spec"]["storage"]
    assert after == before


@pytest.mark.parametrize("files", [k3s_files(), k0s_files("--single"), microk8s_files()])
def test_defaults_are_switched_in_paths_that_need_quotes(tmp_path, files):
    switched(tmp_path / "it's a root", files)


def test_linked_k0s_file_stays_a_link(tmp_path):
    (tmp_path / K0S).parent.mkdir(parents=True)
    (tmp_path / K0S).symlink_to(tmp_path / "ours.yaml")
    switched(tmp_path, k0s_files() | {"ours.yaml": KINE})
    assert (tmp_path / K0S).is_symlink()


@pytest.mark.parametrize(
    ("flag", "source", "folder"),
    [
        ("--single", "", "data"),
        ("", "", "var/lib/k0s"),
        ("--single", "sqlite://file:ROOT/var/lib/k0s/db/state.db?mode=rwc", "var/lib/k0s"),
        ("", "sqlite://ROOT/data/db/state.db", "data"),
    ],
)
def test_k0s_with_a_data_dir_has_kines_file_where_k0s_puts_it(tmp_path, flag, source, folder):
    storage = {"type": "kine"}
    if source:
        storage["kine"] = {"dataSource": source.replace("ROOT", str(tmp_path))}
    files = {K0S: yaml.dump({"spec": {"storage": storage}}), f"{folder}/db/state.db": ""}
    found = installed(tmp_path, k0s_files(f"--data-dir={tmp_path}/data", flag) | files)
    expected = StoreFiles(tmp_path / folder / "db/state.db")
    assert found.procedure().source == found.old_store() == expected


@pytest.mark.parametrize("earlier", [None, "etcd's"])
def test_k0s_metrics_scraper_gets_kvshims_certificate_until_the_way_back(tmp_path, earlier):
    key = "var/lib/k0s/pki/apiserver-etcd-client.key"
    files = k0s_files("--single", "--enable-metrics-scraper=true")
    files |= {"var/lib/k0s/pki/kvshim/client.key": "ours"} | ({key: earlier} if earlier else {})
    found = installed(tmp_path, files)
    last_step = way_back(found, replace(found.procedure(), landmark=None, start=[]), tmp_path)[-1]

    switched(tmp_path, files)
    assert (tmp_path / key).read_text() == "ours"

    subprocess.run(["bash", "-ec", "\n".join(last_step.commands)], check=True)
    left = [path.read_text() for path in (tmp_path / key).parent.glob("apiserver-*")]
    assert left == ([earlier] if earlier else [])


@pytest.mark.parametrize(
    ("name", "files"),
    [
        ("etcd-expose-metrics", {K3S: "etcd-expose-metrics: true"}),
        ("max-txn-ops", {K3S: f"etcd-arg: [max-txn-ops={SECRET}]"}),
        ("Rancher", {f"{K3S}.d/50-rancher.yaml": '{"cluster-init": true}'}),
        ("Rancher", {"etc/systemd/system/rancher-system-agent.service": ""}),
    ],
)
def test_k3s_setting_that_the_move_breaks_is_named(tmp_path, monkeypatch, name, files):
    monkeypatch.setattr(steps, "_etcd_url", lambda: ENDPOINT)
    monkeypatch.setattr(StoreEndpoint, "member_hosts", lambda *_: [])
    plain = k3s_files() | {"var/lib/rancher/k3s/server/db/etcd/member/wal/0": ""}
    assert not installed(tmp_path, plain).procedure().warnings
    [warning] = installed(tmp_path, files).procedure().warnings
    assert name in warning
    assert SECRET not in warning


def test_servers_without_masterleases_are_found_by_name(tmp_path):
    """As under k0s's externalAddress. A file stands in for the database."""
    names, file = sorted(["192.0.2.9", socket.gethostname()]), tmp_path / "state.db"
    objects = {"namespaces/kube-system": ("Namespace", {"uid": "a"})}
    for name in names:
        labels = {"kubernetes.io/hostname": name}
        objects[f"leases/kube-system/apiserver-{name}"] = ("Lease", {"labels": labels})
    with closing(sqlite3.connect(file)) as db, db:
        columns = "name, created, deleted, create_revision, prev_revision, lease, value"
        db.execute(f"CREATE TABLE kine (id INTEGER PRIMARY KEY, {columns})")
        for key, (kind, metadata) in objects.items():
            value = json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata})
            row = (f"/registry/{key}", value.encode())
            db.execute("INSERT INTO kine VALUES (NULL, ?, 1, 0, 0, 0, 0, ?)", row)
    spec = {"storage": {"type": "kine", "kine": {"dataSource": DATABASE}}}
    found = installed(tmp_path, k0s_files() | {K0S: yaml.dump({"spec": spec})})
    procedure = replace(found.procedure(), source=StoreFiles(file))

    assert preflight.try_import(found, procedure, no_progress).hosts == names


REFUSED = {
    "docs/migrating.md#kubeadm": {"etc/kubernetes/manifests/kube-apiserver.yaml": ""},
    "RKE2, which cannot be moved": {"var/lib/rancher/rke2/a": ""},
    "K3s agent": {"var/lib/rancher/k3s/agent/a": ""},
    "no K3s": {},
    "--distribution": k3s_files() | k0s_files(),
    "mysql://": k3s_files(f"--datastore-endpoint=mysql://k3s:{SECRET}@tcp(db)/k3s"),
    "disable-etcd": k3s_files() | {K3S: "disable-etcd: true"},
    "etcd-servers-overrides": k3s_files("--kube-apiserver-arg", "--etcd-servers-overrides=a"),
    "etcd-compaction-interval": k3s_files("--kube-apiserver-arg=etcd-compaction-interval=0m0s"),
    "zzz.yaml": k3s_files() | {f"{K3S}.d/zzz.yaml": "server: a"},
    "config.yaml": k3s_files() | {K3S: f"token: *{SECRET}"},
    "`k3s server` through sh": {K3S_UNIT: f"ExecStart=/bin/sh -c 'k3s server -t {SECRET}'"},
    "through env": {K3S_UNIT: "ExecStart=env K3S_DATA_DIR=/srv k3s server"},
    "`k0s controller` through start": dict.fromkeys(k0s_files(), "ExecStart=/opt/start"),
    "/srv/state.db": k0s_files()
    | {K0S: "spec: {storage: {type: kine, kine: {dataSource: 'sqlite:///srv/state.db'}}}"},
    "ExecStart": {K3S_UNIT: ""},
    "cannot edit": {K3S_UNIT: "Environment=A=--server=a\nExecStart=k3s server $A"},
    "nats://": k0s_files()
    | {K0S: f"spec: {{storage: {{type: kine, kine: {{dataSource: 'nats://{SECRET}@a'}}}}}}"},
    "block style": k0s_files() | {K0S: "spec: {storage: {type: kine}}"},
    "worker": microk8s_files() | {f"{SNAP}/var/lock/clustered.lock": ""},
    "ha-cluster": {ARGS: "--etcd-servers=https://127.0.0.1:12379"},
    "own line": microk8s_files() | {ARGS: "--v=2 --etcd-servers=unix:///kine.sock"},
    "cluster.yaml": microk8s_files() | {f"{SNAP}/var/kubernetes/backend/cluster.yaml": "\0"},
}


@pytest.mark.parametrize("name", REFUSED)
def test_what_is_not_understood_is_refused_by_name(tmp_path, name):
    with pytest.raises(KvshimError) as raised:
        installed(tmp_path, REFUSED[name]).procedure()
    assert name in str(raised.value)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
@pytest.mark.parametrize("name", [f"{K3S}.d/a.yaml", "etc/systemd/system/k3s.service.d/a.conf"])
def test_unreadable_drop_ins_are_not_taken_for_none(tmp_path, monkeypatch, name, code):
    installed(tmp_path, k3s_files() | {name: ""})
    folder = (tmp_path / name).parent

    def failing(real):
        def listing(path):
            if Path(path) == folder:
                raise OSError(code, os.strerror(code))
            return real(path)

        return listing

    monkeypatch.setattr(os, "listdir", failing(os.listdir))
    monkeypatch.setattr(os, "scandir", failing(os.scandir))
    with pytest.raises(KvshimError) as raised:
        find_distribution(tmp_path)
    monkeypatch.undo()
    assert str(folder) in str(raised.value)
    assert os.strerror(code) in str(raised.value)
