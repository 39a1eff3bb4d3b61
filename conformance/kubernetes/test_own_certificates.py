"""An API server on a node with `--client-tls`, configured by the flags of `kvshim certs client`."""

import subprocess
from pathlib import Path

import pytest

from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.objects import namespace_object
from tests.support.datastore import ETCDCTL
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import TlsNode


@pytest.mark.nightly(part="conformance")
def test_apiserver_works_with_the_flags_of_certs_client(tmp_path: Path) -> None:
    node = TlsNode(tmp_path, "one")
    node.start()
    try:
        wait_until((node.data / "admin.sock").exists, 40, "the node does not come up")
        files, said = node.make_client_certificate(tmp_path / "kvshim")
        flags = [line.strip() for line in said.splitlines() if line.startswith("  --etcd-")]
        assert len(flags) == 4
        apiserver = ApiServer(Endpoints(""), tmp_path, flags)
        try:
            apiserver.start()
            with apiserver.client() as client:
                client.create("/api/v1/namespaces", namespace_object("by-tls"))
        finally:
            apiserver.stop()
        assert "/registry/namespaces/by-tls" in etcdctl(node, files)
    finally:
        node.kill()


def etcdctl(node: TlsNode, files: Path) -> str:
    """The keys of all namespaces."""
    command = [
        str(ETCDCTL),
        f"--endpoints=https://localhost:{node.client}",
        f"--cacert={files}/ca.crt",
        f"--cert={files}/client.crt",
        f"--key={files}/client.key",
        *("get", "/registry/namespaces/", "--prefix", "--keys-only"),
    ]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=30).stdout
