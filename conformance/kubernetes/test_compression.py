"""`kvshim show` reads the objects that an API server has compressed."""

import base64
import json
import subprocess

import pytest

from conformance.kubernetes.apiserver import ApiServer
from kvshim.inspection.kubernetes import compression
from tests.support.program import KVSHIM

pytestmark = pytest.mark.nightly(part="conformance")

COMPRESSION = {
    "apiVersion": "apiserver.config.k8s.io/v1alpha1",
    "kind": "StorageCompressionConfiguration",
    "compressionResources": [{"resources": ["configmaps"], "algorithm": "Deflate"}],
}
KEYS = {"keys": [{"name": "k1", "secret": base64.b64encode(bytes(range(32))).decode()}]}
MENU = "tea: 3.50\n" * 2000


@pytest.mark.parametrize(
    ("provider", "prefix"),
    [({"identity": {}}, compression.MAGIC), ({"aescbc": KEYS}, b"k8s:enc:aescbc:")],
    ids=["plain", "aescbc"],
)
def test_show_prints_a_compressed_object(datastore, tmp_path, provider, prefix):
    encryption = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["configmaps"], "providers": [provider]}],
    }
    (encrypting := tmp_path / "encryption.json").write_text(json.dumps(encryption))
    (compressing := tmp_path / "compression.json").write_text(json.dumps(COMPRESSION))
    flags = [
        f"--encryption-provider-config={encrypting}",
        f"--storage-compression-config={compressing}",
        "--min-compatibility-version=1.38",  # the API server refuses to compress without it
    ]
    apiserver = ApiServer(datastore, tmp_path, flags)
    try:
        apiserver.start()
        with apiserver.client() as api:
            menu = {"metadata": {"name": "menu"}, "data": {"menu": MENU}}
            served = api.create("/api/v1/namespaces/default/configmaps", menu)
    finally:
        apiserver.stop()

    (pair,) = datastore.etcdctl_json("get", "/registry/configmaps/default/menu")["kvs"]
    stored = base64.b64decode(pair["value"])
    assert stored.startswith(prefix)
    assert len(stored) < len(MENU) / 10
    show = [KVSHIM, "show", "configmaps/default/menu", "--data-dir", datastore.data_dir, "-ojson"]
    if "aescbc" in provider:
        show += ["--encryption-config", encrypting]
    del served["metadata"]["resourceVersion"]  # which is not stored
    assert json.loads(subprocess.check_output(show)) == served
