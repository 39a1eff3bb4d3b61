"""A node may not import `kvshim.machine`, so its advice has a table of its own."""

import pytest

from kvshim.advice.api_server import CONTROL_PLANES, stop_api_server
from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distributions import DISTRIBUTIONS
from tests.support.terminal import paste


@pytest.mark.parametrize("kind", DISTRIBUTIONS)
def test_advice_names_the_unit_of_each_distribution(kind):
    assert CONTROL_PLANES[kind].unit == DISTRIBUTIONS[kind].unit


def test_kubeadms_api_server_leaves_the_kubelets_folder_and_comes_back(tmp_path):
    (manifests := tmp_path / "etc/kubernetes/manifests").mkdir(parents=True)
    (manifests / "kube-apiserver.yaml").touch()
    runs = []
    for step in stop_api_server(SetupFor.KUBEADM, "b"):
        paste(step.command.replace("/etc/", f"{tmp_path}/etc/"))
        runs.append(DISTRIBUTIONS[SetupFor.KUBEADM].is_installed_in(tmp_path))
    assert runs == [False, True]
