"""The Helm chart renders what the program accepts. `make real-cluster STORY=helm` runs it."""

import base64
import json
import shutil
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from conformance.chart.rendering import (
    CHART,
    OWN_SECRETS,
    PREVIEW,
    helm,
    pod_of,
    render,
    variables_of,
)
from kvshim import __version__
from kvshim.advice.pod import ChartPod
from kvshim.config.loading import load
from tests.support.datastore import REPOSITORY

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(not shutil.which("micromamba"), reason="needs micromamba"),
]

EVERYTHING = (
    "replicas=5,initialClusterState=auto-join,spread=required,tls.source=cert-manager,"
    "backup.to=s3://bucket/path,backup.keySecret=key,backup.credentialsSecret=credentials,"
    "notifications.secret=urls,notifications.heartbeatSecret=urls,extraSecrets={old},"
    "monitoring.podMonitor=true,monitoring.alerts=true,monitoring.labels.release=prometheus"
)
KEYS = ("tls.crt", "tls.key", "ca.crt", "backup.key", "notify.urls", "heartbeat.url")


def config_of(objects: dict, root: Path, *warned: str):
    """What pod 0 makes of its variables, with its volumes under `root`."""
    (container,) = pod_of(objects)["spec"]["containers"]
    for mount in container["volumeMounts"]:
        (folder := root / mount["mountPath"][1:]).mkdir(parents=True)
        for key in KEYS:
            (folder / key).touch(0o600)
    variables = variables_of(objects)
    for name, value in variables.items():
        if value.startswith("/etc/"):
            variables[name] = f"{root}{value}"
            assert Path(variables[name]).exists(), f"{name} is not mounted"
    loaded = load([], variables)
    assert tuple(notice.name for notice in loaded.notices) == warned
    return loaded.config


def test_chart_has_this_version_and_passes_lint():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == __version__
    done = helm("lint", "--strict", CHART, f"--set={EVERYTHING}")
    assert done.returncode == 0, done.stdout


def test_defaults_require_certificates_of_peers_and_clients(tmp_path):
    config = config_of(render(PREVIEW), tmp_path)
    assert config.initial_cluster_state.value == "auto"
    assert config.client_tls.client_cert_auth
    assert config.peer_tls.client_cert_auth
    assert all(url.tls for url in (*config.listen_client_urls, *config.listen_peer_urls))


def test_program_accepts_all_options_together(tmp_path):
    config = config_of(render(EVERYTHING), tmp_path)
    assert config.initial_cluster_state.value == "auto-join"
    assert len(config.initial_cluster) == 5


def test_peers_keep_tls_when_clients_have_none(tmp_path):
    objects = render(f"{OWN_SECRETS},replicas=1,tls.clients=false")
    config = config_of(objects, tmp_path, "--listen-client-urls")
    assert not any(url.tls for url in config.listen_client_urls)
    assert config.peer_tls.client_cert_auth


def test_large_number_in_a_values_file_reaches_the_program(tmp_path):
    (values := tmp_path / "values.yaml").write_text("env: {ETCD_QUOTA_BACKEND_BYTES: 8589934592}")
    config = config_of(render(OWN_SECRETS, f"--values={values}"), tmp_path)
    assert config.quota_backend_bytes == 8589934592


def test_new_size_or_state_restarts_no_pod():
    changed = render(f"{OWN_SECRETS},replicas=5,initialClusterState=auto-join")
    assert pod_of(changed) == pod_of(render(PREVIEW))


def test_copy_in_another_namespace_names_only_itself():
    objects = render(EVERYTHING)
    variables = variables_of(objects, namespace="copy")
    assert variables["KVSHIM_POD"] == "copy/db-0"
    # The kubelet expands nothing in a ConfigMap. By this list, the node knows that it is a copy.
    assert [name for name in variables if "tenant" in variables[name]] == ["ETCD_INITIAL_CLUSTER"]
    assert ChartPod.of(variables).is_copy
    assert not ChartPod.of(variables_of(objects)).is_copy
    assert "tenant" not in json.dumps(objects["PodMonitor/db"]["spec"])


def test_helm_issues_from_separate_cas_whose_keys_no_pod_mounts():
    objects = render(PREVIEW)

    def certificate(name: str, key: str = "tls.crt") -> x509.Certificate:
        encoded = objects[f"Secret/db-{name}"]["data"][key]
        return x509.load_pem_x509_certificate(base64.b64decode(encoded))

    assert certificate("peer-ca").public_key() != certificate("client-ca").public_key()
    for name, ca in {"peer": "peer-ca", "server": "client-ca", "client": "client-ca"}.items():
        certificate(name).verify_directly_issued_by(certificate(ca))
        assert certificate(name, "ca.crt") == certificate(ca)
        assert ca not in json.dumps(pod_of(objects))


def test_cert_manager_issues_from_separate_cas():
    objects = render(EVERYTHING)
    for name, ca in {"peer": "peer-ca", "server": "client-ca", "client": "client-ca"}.items():
        issuer = objects[f"Issuer/{objects[f'Certificate/db-{name}']['spec']['issuerRef']['name']}"]
        secret = objects[f"Certificate/db-{ca}"]["spec"]["secretName"]
        assert issuer["spec"]["ca"]["secretName"] == secret
    assert not [name for name in objects if name.startswith("Secret/")]


def test_alerts_are_those_of_deploy_monitoring():
    alerts = "deploy/monitoring/kvshim-alerts.yml"
    rendered = render(EVERYTHING)["PrometheusRule/db"]["spec"]
    assert rendered == yaml.safe_load((REPOSITORY / alerts).read_text()), (
        f"run: cp {alerts} deploy/helm/kvshim/files"
    )


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ("tls.source=helm", "GitOps"),
        ("replicas=2", "replicas"),
        ("replicaCount=3", "replicaCount"),
        ("backup.to=/tmp", "/backup/to"),
        ("backup.to=/backups", "backup.claim"),
        ("backup.keySecret=key", "backup.to"),
        ("env.ETCD_DATA_DIR=/tmp", "env.ETCD_DATA_DIR"),
        ("fullnameOverride=my.db", "fullnameOverride"),
        ("tls.secrets.peer=one,tls.secrets.server=one", "tls.secrets.peer"),
        ("tls.source=cert-manager,tls.issuers.peer.name=a,tls.issuers.client.name=a", "issuers"),
    ],
)
def test_mistake_is_refused_by_name(values, named):
    done = helm("template", "db", CHART, f"--set={OWN_SECRETS},{values}")
    assert done.returncode == 1
    assert named in done.stderr
