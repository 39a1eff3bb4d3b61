"""A K3s whose data kvshim cannot find is never pointed to an empty store."""

import pytest

from kvshim.machine.facts.state import HostState
from kvshim.machine.setup import refusals
from tests.machine.facts.made_up import CONFIG, DROP_IN, MadeUpHost
from tests.support.distributions import k3s_files
from tests.support.messages import says, wording

NAMED = "etc/systemd/system/k3s-edge.service"
USED = {
    "home in data-dir": {**k3s_files(), CONFIG: "data-dir: ~/k3s"},
    "relative data-dir": k3s_files("--data-dir=k3s"),
    "named service": {NAMED: "ExecStart=/usr/local/bin/k3s \\\n server \\\n '-d' '/srv/k3s'"},
    "rootless": {"home/pi/.rancher/k3s/server/token": ""},
    "started by hand": {"etc/rancher/k3s/k3s.yaml": ""},
}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return MadeUpHost.below(tmp_path, monkeypatch)


@pytest.mark.parametrize("files", USED.values(), ids=USED)
def test_used_k3s_is_not_fresh(machine, files):
    machine.write(files)
    assert machine.read().state is HostState.OTHER_STORE
    refusal = refusals.other_store(machine.read())
    assert says(refusal, wording("setup.unseen_cluster"))
    assert str(machine.root) in str(refusal), "it names no file"

    machine.add_data()
    assert machine.read().state is HostState.BYPASSED
    assert says(refusals.bypassed(machine.read()), wording("setup.unseen_cluster"))


@pytest.mark.parametrize("files", USED.values(), ids=USED)
def test_such_a_k3s_that_already_uses_kvshim_is_not_refused(machine, files):
    machine.write(files | DROP_IN)
    machine.add_data()
    assert machine.read().uses_kvshim
    assert machine.read().state is not HostState.BYPASSED


@pytest.mark.parametrize("unit", [NAMED, NAMED.replace("edge", "agent")])
def test_agent_has_no_cluster(machine, unit):
    machine.write({unit: "ExecStart=/usr/local/bin/k3s agent --server https://one:6443"})
    assert machine.read().state is HostState.FRESH
