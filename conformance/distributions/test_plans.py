"""What a plan must find out before the API is down. etcd is real."""

import json

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.printed import PrintedPlan
from conformance.distributions.stand_ins import CERT, K0S, KEY
from tests.support.messages import says, wording

pytestmark = pytest.mark.timeout(600)

NAMESPACE = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"uid": "a"}})


@pytest.fixture
def machine(boot) -> Machine:
    [machine] = boot(1)
    return machine


def seed(machine: Machine, host: str = "127.0.0.1") -> str:
    """Returns the etcdctl command."""
    etcdctl = f"etcdctl --endpoints https://{host}:2379 --cacert {CERT} --cert {CERT} --key {KEY}"
    put = f"{etcdctl} put /registry/namespaces/kube-system '{NAMESPACE}'"
    machine.run(f"until {put}; do sleep 0.2; done")
    return etcdctl


def test_old_etcd_of_k0s_runs_alone_or_the_plan_refuses(machine):
    machine.run("ln -sf /bin/true /run/lab/bin/kube-apiserver")  # it is not needed
    machine.install_k0s()
    machine.run("systemctl start k0scontroller")
    seed(machine)
    plan = PrintedPlan([machine])
    machine.run(f"chmod g= {K0S}/bin/etcd")
    assert says(machine.run("kvshim migrate plan", code=1), wording("migrate.etcd_cannot_run"))

    printed, plan.text = plan.text, plan.text.replace("timeout 300", "timeout 1")
    with pytest.raises(AssertionError, match=r"(?s)exited with 1.*Permission denied.*B1 to B3"):
        plan.move(until="import the data")

    machine.run(f"chmod g=rx {K0S}/bin/etcd")
    plan.text = printed
    plan.move("etcd alone", "import the data")
    assert machine.run("ps -o user= -p $(cat /run/units/k0s-old-etcd)") == "etcd\n"


def test_full_etcd_on_ipv6_loopback_moves_to_a_kvshim_that_takes_writes(machine):
    settings = ("--etcd-arg=quota-backend-bytes=4000000", "--service-cidr=fd00::/112")
    machine.install_k3s("--cluster-init", *settings)
    etcdctl = seed(machine, "[::1]")
    value = "head -c 900000 /dev/zero | tr '\\0' x"
    machine.run(f"while {value} | {etcdctl} put /registry/a/$((++n)); do sleep 0.2; done")

    plan = PrintedPlan([machine])

    assert "NOSPACE" in machine.run(f"{etcdctl} alarm list")
    plan.move(until="start the api server")
    machine.run("kvshim status --check")


def test_read_only_configuration_is_refused(machine):
    machine.install_k3s()
    for folder in ("/etc/rancher", "/etc/systemd/system"):
        refusal = machine.run(
            f"unshare -m sh -c 'mount --bind -r {folder} {folder}; kvshim migrate plan'", code=1
        )
        assert says(refusal, wording("migrate.read_only", existing=f"{folder}…"))
