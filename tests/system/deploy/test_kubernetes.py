"""The manifests of deploy/kubernetes fit the program. `make real-cluster` runs them."""

import re
from pathlib import Path

import yaml

from kvshim.base.version import KVSHIM_VERSION
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import ClusterState

MANIFESTS = Path(__file__).parents[3] / "deploy" / "kubernetes"
POD = yaml.safe_load((MANIFESTS / "deployment.yaml").read_text())["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
FIELDS = {"metadata.namespace": "tenant", "status.podIP": "10.244.1.7"}


def test_deployment_names_the_image_of_this_version():
    assert CONTAINER["image"] == f"localhost/kvshim:{KVSHIM_VERSION}"


def test_deployment_configures_a_protected_front_end_without_warnings(tmp_path):
    for name in ("database/url", "tls/tls.crt", "tls/tls.key", "tls/ca.crt"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("postgresql://kvshim:secret@db.example.com/kvshim")
    variables = {
        each["name"]: each.get("value") or FIELDS[each["valueFrom"]["fieldRef"]["fieldPath"]]
        for each in CONTAINER["env"]
    }
    flags = [re.sub(r"\$\((\w+)\)", lambda m: variables[m[1]], arg) for arg in CONTAINER["args"]]

    loaded = load([flag.replace("/etc/kvshim", str(tmp_path)) for flag in flags], variables)

    assert isinstance(loaded, LoadedConfig)
    assert not loaded.notices
    config = loaded.config
    assert config.datastore_endpoint
    assert config.initial_cluster_state is ClusterState.EXISTING
    assert config.client_tls.client_cert_auth
    assert all(url.tls for url in config.listen_client_urls)
    assert {port["name"]: [port["containerPort"]] for port in CONTAINER["ports"]} == {
        "client": [url.port for url in config.listen_client_urls],
        "peer": [url.port for url in config.listen_peer_urls],
        "metrics": [url.port for url in config.listen_metrics_urls],
    }
