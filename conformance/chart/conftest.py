"""An API server without controllers, on which Helm installs and upgrades releases."""

import os
import shutil
from itertools import count

import pytest

from conformance.chart.shell import Operator
from conformance.kubernetes.apiserver import ApiServer
from conformance.undo.control_plane import SECONDS_MAX, programs
from tests.support.datastore import BUILD_DIR, REPOSITORY, Datastore, Kind
from tests.support.process import inherited_environment
from tests.support.program import KVSHIM

NAMESPACES = (f"tenant-{number}" for number in count())


@pytest.fixture(scope="session")
def apiserver(tmp_path_factory):
    if not shutil.which("micromamba"):
        pytest.skip("needs micromamba")
    directory = tmp_path_factory.mktemp("chart")
    with Datastore(Kind.KVSHIM, directory / "kvshim") as datastore:
        server = ApiServer(datastore, directory, program=programs()[0] / "kube-apiserver")
        try:
            server.start(SECONDS_MAX)
            yield server
        finally:
            server.kill()


@pytest.fixture
def operator(apiserver, tmp_path):
    """In a clone, with a new namespace as the current one."""
    (tmp_path / "deploy").symlink_to(REPOSITORY / "deploy")
    folders = [*programs(), KVSHIM.parent, BUILD_DIR, *os.get_exec_path()]
    environment = {
        name: value
        for name, value in inherited_environment().items()
        if not name.startswith(("HELM_", "KUBE", "XDG_"))
    }
    environment |= {
        "PATH": os.pathsep.join(map(str, folders)),
        "HOME": str(tmp_path),
        "KUBECACHEDIR": str(apiserver.directory / "cache"),
        "KUBECONFIG": str(shutil.copy(apiserver.kubeconfig, tmp_path)),
    }
    made = Operator(tmp_path, environment, next(NAMESPACES))
    made.run(f"kubectl create namespace {made.namespace}")
    made.run(f"kubectl config set-context --current --namespace {made.namespace}")
    return made
