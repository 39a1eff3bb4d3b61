"""Fixtures that the tests of etcd's restore recipe share."""

from pathlib import Path

import pytest

from conformance.snapshots.files import save
from tests.support.datastore import Datastore, Kind


@pytest.fixture(scope="session")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot of etcd with one key, `saved`."""
    with Datastore(Kind.ETCD, tmp_path_factory.mktemp("saved")) as etcd:
        etcd.etcdctl("put", "saved", "1")
        return save(etcd, etcd.directory / "snapshot.db")
