"""K3s's stand-in is as awkward as K3s, wherever another test relies on that."""

import pytest

from conformance.distributions.k3s_bootstrap import NO_STORE, TOKEN
from conformance.distributions.k3s_server import LOST
from conformance.distributions.setup_steps import SETUP, run
from tests.support.distributions import K3S_UNIT, SECRET

pytestmark = [pytest.mark.timeout(900), pytest.mark.nightly(part="conformance")]

SHORT = "[leader-elect-lease-duration=4s, leader-elect-renew-deadline=2s]"
HOLDER = "k3s kubectl -n kube-system get lease kube-scheduler -o yaml"


def test_it_exits_without_its_store_and_is_restored_across_a_rotation(boot):
    [machine] = boot(1)
    machine.write("/etc/rancher/k3s/config.yaml", f"kube-scheduler-arg: {SHORT}\n")
    run(machine, SETUP)
    machine.install_k3s()
    ask = "curl -ks -o /dev/null -w %{http_code} https://127.0.0.1:6443"
    assert machine.run(f"{ask}/ping; {ask}/readyz") == "200401"
    assert "k3s.io/node-args" in machine.kubectl(f"get node {machine.name} -o yaml")

    machine.run(f"until {HOLDER} | grep {machine.name}_; do sleep 1; done; systemctl stop kvshim")
    for words in (LOST, NO_STORE):
        machine.run(f"until journalctl -u k3s | grep '{words}'; do sleep 1; done")
    machine.run("systemctl start kvshim")
    machine.wait_ready()

    moment = machine.run("sleep 2; date -u +%FT%TZ; sleep 4").strip()
    machine.run(f"sed -i '/--token\\|{SECRET}/d' /{K3S_UNIT}")  # the old token must not stay there
    machine.run("k3s token rotate --new-token later; k3s kubectl create configmap mistake")
    # No hook runs on these machines, so kvshim has not kept the old token.
    run(machine, f"kvshim backup now; K3S_TOKEN={SECRET} kvshim restore --at {moment} --in-place")
    assert machine.config_maps() == []
    assert machine.run(f"cat {TOKEN}").endswith(":later\n")
