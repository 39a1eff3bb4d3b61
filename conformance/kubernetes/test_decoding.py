"""kvshim reads from the store what a real API server serves, also when it is encrypted."""

import base64
import json

import pytest

from conformance.kubernetes.apiserver import ApiServer
from kvshim.inspection.kubernetes import cbor
from kvshim.inspection.kubernetes.encryption import EncryptionConfig
from kvshim.inspection.kubernetes.keys import parse_key
from kvshim.inspection.kubernetes.table import table
from kvshim.inspection.kubernetes.values import Decoder, Secrets
from tests.support.waiting import wait_until

pytestmark = pytest.mark.nightly(part="conformance")

PROVIDERS = {"secrets": "secretbox", "configmaps": "aesgcm", "serviceaccounts": "aescbc"}
KEYS = {"keys": [{"name": "k1", "secret": base64.b64encode(bytes(range(32))).decode()}]}
CONFIG = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "EncryptionConfiguration",
    "resources": [
        {"resources": [resource], "providers": [{provider: KEYS}]}
        for resource, provider in PROVIDERS.items()
    ],
}
CHANGING = ("leases", "events", "masterleases", "peerserverleases", "ranges")
"""These change by themselves, or are not served."""


def without_nulls(content):
    if isinstance(content, dict):
        return {name: without_nulls(each) for name, each in content.items() if each is not None}
    return [without_nulls(each) for each in content] if isinstance(content, list) else content


def test_every_stored_object_equals_the_served_one(datastore, tmp_path):
    config = tmp_path / "encryption.json"
    config.write_text(json.dumps(CONFIG))
    decoder = Decoder(encryption=EncryptionConfig.parse(config.read_text()), secrets=Secrets.SHOW)
    apiserver = ApiServer(datastore, tmp_path, [f"--encryption-provider-config={config}"])
    compared = set()
    try:
        apiserver.start()
        with apiserver.client() as api:
            for resource in PROVIDERS:
                data = {} if resource == "serviceaccounts" else {"data": {"a": "YWJj" * 100}}
                api.create(
                    f"/api/v1/namespaces/default/{resource}", {"metadata": {"name": "a"}} | data
                )
            pairs = json.loads(
                datastore.etcdctl("get", "--prefix", "/registry/", "-w", "json").stdout
            )
            for pair in pairs["kvs"]:
                key, stored = base64.b64decode(pair["key"]), base64.b64decode(pair["value"])
                resource, namespace, name = parse_key(key)
                if resource in CHANGING:
                    continue
                if resource in PROVIDERS:
                    assert stored.startswith(f"k8s:enc:{PROVIDERS[resource]}:".encode())
                value = decoder.decode(key, stored)
                assert value.warning == ""
                root = "apis" if table().resources[resource].group else "api"
                scope = f"namespaces/{namespace}/" if namespace else ""
                served = api.get(f"/{root}/{value.content['apiVersion']}/{scope}{resource}/{name}")
                if served["metadata"].pop("resourceVersion") == str(pair["mod_revision"]):
                    assert without_nulls(value.content) == without_nulls(served), key
                    compared.add(resource)
    finally:
        apiserver.stop()
    assert compared >= {*PROVIDERS, "services", "clusterroles", "apiservices", "flowschemas"}


@pytest.mark.parametrize("provider", [{"identity": {}}, {"aescbc": KEYS}], ids=["plain", "aescbc"])
def test_a_custom_resource_in_cbor_equals_the_served_one(datastore, tmp_path, provider):
    config, group = tmp_path / "encryption.json", f"{next(iter(provider))}.example.com"
    resources = [{"resources": [f"widgets.{group}"], "providers": [provider]}]
    config.write_text(json.dumps(CONFIG | {"resources": resources}))
    flags = ["--feature-gates=CBORServingAndStorage=true", f"--encryption-provider-config={config}"]
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "group": group,
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    widget = {"apiVersion": f"{group}/v1", "kind": "Widget", "metadata": {"name": "a"}}
    widget["spec"] = {"all": ["ü", "", -1, 1 << 62, 0.5, 0.1, True, None, {}]}
    apiserver = ApiServer(datastore, tmp_path, flags)
    try:
        apiserver.start()
        with apiserver.client() as api:
            api.create(
                "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
                {"metadata": {"name": f"widgets.{group}"}, "spec": definition},
            )
            wait_until(lambda: api.get(f"/apis/{group}/v1/widgets"), ignoring=Exception)
            served = api.create(f"/apis/{group}/v1/widgets", widget)
    finally:
        apiserver.stop()
    key = f"/registry/{group}/widgets/a"
    stored = base64.b64decode(datastore.etcdctl_json("get", key)["kvs"][0]["value"])
    assert stored.startswith(cbor.MAGIC if "identity" in provider else b"k8s:enc:")
    del served["metadata"]["resourceVersion"]
    decoder = Decoder(encryption=EncryptionConfig.parse(config.read_text()))
    assert decoder.decode(key.encode(), stored).content == served
