"""Pasted advice deletes nothing. Real kubectl then deletes exactly what the user has chosen."""

import base64
import itertools
import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from conformance.kubernetes.client import ApiClient
from conformance.runaways import advice
from conformance.runaways.plane import SECONDS_MAX, Plane
from tests.system.cluster.cluster import Cluster

pytestmark = [
    pytest.mark.skipif(not shutil.which("micromamba"), reason="needs micromamba"),
    pytest.mark.timeout(600),
]

QUOTA_BYTES = 4 << 20
SPACES = "/api/v1/namespaces"
LARGE = base64.b64encode(bytes(100_000)).decode()


@pytest.fixture
def plane(tmp_path: Path) -> Iterator[Plane]:
    """Without controllers. Secrets are encrypted."""
    key = {"name": "k", "secret": base64.b64encode(bytes(32)).decode()}
    config = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [key]}}]}],
    }
    (file := tmp_path / "encryption.json").write_text(json.dumps(config))
    with Cluster(1, tmp_path, f"--quota-backend-bytes={QUOTA_BYTES}") as cluster:
        cluster.start()
        made = Plane(cluster, (), [f"--encryption-provider-config={file}"])
        try:
            made.apiserver.start(SECONDS_MAX)
            with made.apiserver.client() as api:
                api.create(SPACES, {"metadata": {"name": "prod"}})
                for name in ("db-password", "tls"):
                    secret(api, "prod", name)
            yield made
        finally:
            made.apiserver.kill()


def secret(api: ApiClient, namespace: str, name: str, **labels: str) -> None:
    body = {"metadata": {"name": name, "labels": labels}, "data": {"v": LARGE}}
    api.create(f"{SPACES}/{namespace}/secrets", body)


def names(plane: Plane, resource: str) -> list[str]:
    found = (each["metadata"] for each in plane.get(f"/api/v1/{resource}")["items"])
    return sorted(each["name"] for each in found if "deletionTimestamp" not in each)


def fill_and_paste(plane: Plane, resource: str, create: Callable[[ApiClient, int], None]) -> str:
    """Fill 83 % of the quota, and paste every command. Returns the last one."""
    numbers = itertools.count()
    with plane.apiserver.client() as api:
        while plane.cluster.members[0].status().dbSizeInUse < 0.83 * QUOTA_BYTES:
            create(api, next(numbers))
    before = names(plane, "namespaces"), names(plane, resource)
    commands = advice.commands(advice.wait_named(plane, resource))
    advice.follow(plane, commands)
    assert (names(plane, "namespaces"), names(plane, resource)) == before
    return commands[-1]


def test_leaked_secrets_and_old_helm_releases_go_and_those_of_prod_stay(plane: Plane) -> None:
    def create(api: ApiClient, number: int) -> None:
        api.create(SPACES, {"metadata": {"name": f"ci-{number}"}})
        secret(api, f"ci-{number}", "fixtures")
        status = "superseded" if number else "deployed"
        secret(api, "prod", f"sh.helm.release.v1.web.v{number}", owner="helm", status=status)

    select = fill_and_paste(plane, "secrets", create)
    keys = "--encryption-config encryption.json"
    advice.delete(plane, f"{select} --namespace-prefix ci-")
    advice.delete(plane, f"{select} -l owner=helm,status=superseded {keys}")
    assert names(plane, "secrets") == ["db-password", "sh.helm.release.v1.web.v0", "tls"]

    (snapshot,) = plane.cluster.members[0].data_dir.glob("*.snapshot")
    undo = f"kvshim undo secrets/fixtures -n ci-0 --from {snapshot} --include-existing {keys}"
    advice.follow(plane, [f"{undo} -o back.yaml", "kubectl create -f back.yaml"])
    assert plane.get(f"{SPACES}/ci-0/secrets/fixtures")["data"] == {"v": LARGE}


def test_event_with_a_line_break_in_its_name_deletes_only_itself(plane: Plane) -> None:
    def create(api: ApiClient, number: int) -> None:
        name = "e\nv1 Namespace none prod" if number == 1 else f"e{number}"
        api.create(f"{SPACES}/default/events", {"metadata": {"name": name}, "message": LARGE})

    advice.delete(plane, f"{fill_and_paste(plane, 'events', create)} -n default")
    assert names(plane, "namespaces/default/events") == []
    assert "prod" in names(plane, "namespaces")
