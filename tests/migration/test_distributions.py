"""Effective settings, refusals and file edits. conformance/distributions runs whole plans."""

import subprocess
from pathlib import Path

import pytest
import yaml

from kvshim.base.errors import KvshimError
from kvshim.migration.detection import find_distribution
from kvshim.migration.distribution import ENDPOINT, Distribution
from kvshim.migration.settings import read_unit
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

K3S, K0S = "etc/rancher/k3s/config.yaml", "etc/k0s/k0s.yaml"
ARGS = f"{SNAP}/args/kube-apiserver"
DATABASE = f"postgres://k3s:{SECRET}@db.example.com/k3s?sslmode=disable&a=b"
KINE = K0S_CONFIG.replace("type: etcd", "type: kine")


def installed(root: Path, files: dict[str, str]) -> Distribution:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text.replace("=-/", f"=-{root}/"))
    return find_distribution(root)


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


REFUSED = {
    "docs/migrating.md#kubeadm": {"etc/kubernetes/manifests/kube-apiserver.yaml": ""},
    "RKE2": {"var/lib/rancher/rke2/a": ""},
    "K3s agent": {"var/lib/rancher/k3s/agent/a": ""},
    "no K3s": {},
    "--distribution": k3s_files() | k0s_files(),
    "mysql://": k3s_files(f"--datastore-endpoint=mysql://k3s:{SECRET}@tcp(db)/k3s"),
    "disable-etcd": k3s_files() | {K3S: "disable-etcd: true"},
    "etcd-servers-overrides": k3s_files("--kube-apiserver-arg", "--etcd-servers-overrides=a"),
    "etcd-compaction-interval": k3s_files("--kube-apiserver-arg=etcd-compaction-interval=0m0s"),
    "zzz.yaml": k3s_files() | {f"{K3S}.d/zzz.yaml": "server: a"},
    "config.yaml": k3s_files() | {K3S: f"token: *{SECRET}"},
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
