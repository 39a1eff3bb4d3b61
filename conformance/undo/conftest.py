"""One control plane for all tests. Each test has its own pair of namespaces."""

import itertools
import shutil
from collections.abc import Callable, Iterator

import pytest

from conformance.kubernetes.controllers import reconciling
from conformance.undo.control_plane import ControlPlane, Terminal, control_plane
from conformance.undo.shops import HERE, Shop, Tool, Twins
from conformance.undo.simulated import Storage
from kvshim.base.text import shell

# test_compacted.py has compactions, on a control plane of its own.
APISERVER_FLAGS = ("--etcd-compaction-interval=0", "--event-ttl=1h")


@pytest.fixture(scope="package")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    with control_plane(tmp_path_factory.mktemp("undo"), APISERVER_FLAGS) as started:
        started.terminal.run(shell("kubectl", "create", "-f", str(HERE / "definitions.yaml")))
        for resource in ("databases", "imports"):
            started.wait_served(f"/apis/example.com/v1/{resource}")
        yield started


@pytest.fixture
def terminal(plane: ControlPlane) -> Terminal:
    plane.terminal.run("rm -rf undo.yaml undo.yaml.d")
    return plane.terminal


@pytest.fixture(scope="package")
def make_twins(plane: ControlPlane) -> Iterator[Callable[..., Twins]]:
    """Creates two empty namespaces. They stay, so later incidents happen beside earlier ones."""
    storage, numbers = Storage(), itertools.count(1)
    storage.install(plane.api)

    def make(tool: Tool = Tool.CLIENT_SIDE, storage_class: str = "retain") -> Twins:
        number = next(numbers)
        names = (f"shop-{number}", f"twin-{number}")
        twins = Twins(*(Shop(plane, storage, name, tool, storage_class) for name in names))
        for each in twins:
            each.create_namespace()
        return twins

    with reconciling(plane.apiserver, storage.reconcile):
        yield make
