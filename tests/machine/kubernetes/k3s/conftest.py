import pytest

from tests.machine.kubernetes.k3s.model import Cluster, running_node


@pytest.fixture(scope="package")
def node(tmp_path_factory):
    with running_node(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def cluster(node, tmp_path, monkeypatch):
    return Cluster(tmp_path, *node, monkeypatch)
