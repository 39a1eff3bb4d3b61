"""`kvshim status --endpoints` works with any server of etcd's API, over TLS and as a user."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.program import KVSHIM

CANNOT_ASK = 1


def check(store: Datastore, *flags: str, password: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(KVSHIM), "status", "--check", "--endpoints", store.client_url, *flags],
        capture_output=True,
        text=True,
        env={**os.environ, "ETCDCTL_PASSWORD": password},
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize("kind", [Kind.ETCD, Kind.KVSHIM], ids=lambda kind: kind.value)
def test_status_of_endpoints_over_tls(kind: Kind, tmp_path: Path) -> None:
    tls = write_certs(tmp_path / "certs")
    with Datastore(kind, tmp_path / "datastore", tls=tls) as store:
        trust = ("--cacert", str(tls.ca_cert))
        known = (*trust, "--cert", str(tls.client_cert), "--key", str(tls.client_key))
        for stranger in ((), trust):
            refused = check(store, *stranger)
            assert refused.returncode == CANNOT_ASK
            assert says(refused.stderr, wording("status.all_endpoints_silent"))
        seen = check(store, *known)
        assert (seen.returncode, seen.stdout.count("\n")) == (0, 1), seen
        assert seen.stdout.startswith("OK: ")


@pytest.mark.parametrize("kind", [Kind.ETCD, Kind.KVSHIM], ids=lambda kind: kind.value)
def test_status_of_endpoints_as_a_user(kind: Kind, tmp_path: Path) -> None:
    with Datastore(kind, tmp_path / "datastore") as store:
        assert check(store, "--user", "root", password="secret").returncode == 0
        store.etcdctl("user", "add", "root", "--new-user-password=secret")
        store.etcdctl("user", "grant-role", "root", "root")
        store.etcdctl("auth", "enable")
        assert says(check(store).stderr, wording("connect.needs_user", "--user"))
        assert "invalid user ID or password" in check(store, "--user", "root").stderr
        assert check(store, "--user", "root", password="secret").returncode == 0
