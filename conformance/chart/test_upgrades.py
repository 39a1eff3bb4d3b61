"""No `helm upgrade` deletes a certificate that a pod mounts, or changes a member's address."""

import json
import re
import subprocess

import pytest

from conformance.chart.rendering import variables_of
from conformance.chart.shell import FOLDER, INSTALL, UPGRADE
from conformance.real_cluster.blocks import block
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import RELEASES

pytestmark = [pytest.mark.xdist_group("chart"), pytest.mark.timeout(600)]

MOUNTED = ("kvshim-peer", "kvshim-server", "kvshim-client")
CERT_MANAGER = "--set tls.source=cert-manager"


@pytest.fixture
def released(tmp_path):
    """The command that installs the chart of 0.6.0, which marks and records nothing."""
    archive = ["git", "-C", REPOSITORY, "archive", f"{RELEASES['0.6.0']}:{FOLDER}"]
    packed = subprocess.run(archive, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip("needs the commit of 0.6.0")
    (folder := tmp_path / "released").mkdir()
    subprocess.run(["tar", "-xC", folder], input=packed.stdout, check=True)
    return "helm install kvshim ./released"


@pytest.fixture(params=["this chart", "0.6.0"])
def install(request):
    return request.getfixturevalue("released") if request.param == "0.6.0" else INSTALL


@pytest.fixture
def cert_manager(operator):
    """Only its types: `issue` does its work."""
    for kind in ("Certificate", "Issuer"):
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True}
        spec = {
            "group": "cert-manager.io",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": f"{kind.lower()}s"},
            "versions": [version | {"schema": {"openAPIV3Schema": schema}}],
        }
        head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        name = {"name": f"{kind.lower()}s.cert-manager.io"}
        operator.run(
            f"kubectl apply -f - <<<'{json.dumps(head | {'metadata': name, 'spec': spec})}'"
        )
    operator.run("kubectl wait crd --all --for=condition=Established")


def create(operator, *names):
    for name in names:
        operator.run(f"kubectl create secret generic {name} --from-literal=tls.crt=own")


def issue(operator, *names):
    create(operator, *names)
    for name in names:
        operator.run(f"kubectl annotate secret {name} cert-manager.io/certificate-name={name}")


def upgrade_as_advised(operator, options):
    """The upgrade is refused, and succeeds after the printed command."""
    refusal = operator.run(f"{UPGRADE} {options}", code=1)
    (command,) = re.findall("`(kubectl .*)`", refusal)
    operator.run(f"{command}; {UPGRADE} {options}")


def test_upgrade_from_the_released_chart_keeps_addresses_and_certificates(operator, released):
    def state():
        variables = variables_of(operator.objects(), "kvshim", operator.namespace)
        return variables, operator.secrets()

    operator.run(released)
    variables, secrets = state()
    operator.run(UPGRADE)
    assert state() == (variables | {"POD_NAMESPACE": operator.namespace}, secrets)


@pytest.mark.parametrize("value", ["tls.source=secrets", "tls.clients=false"])
def test_upgrade_keeps_the_secrets_that_helm_issued(operator, install, value):
    operator.run(install)
    before = operator.secrets()
    upgrade_as_advised(operator, f"--set {value}")
    operator.run(UPGRADE)
    assert operator.secrets() == before


def test_upgrade_keeps_secrets_that_replaced_those_of_helm(operator, install):
    operator.run(f"{install}; kubectl delete secret {' '.join(MOUNTED)}")
    create(operator, *MOUNTED)
    before = operator.secrets()
    upgrade_as_advised(operator, "--set tls.source=secrets")
    assert operator.secrets() == before


def test_manual_takes_over_the_certificates_of_helm(operator):
    operator.run(INSTALL)
    before = operator.secrets()
    operator.run(block("helm-keep-certificates"))
    assert operator.secrets() == before
    assert not [name for name in operator.objects() if name.startswith("Secret/")]

    operator.run("kubectl delete secret kvshim-peer")
    create(operator, "kvshim-peer")
    operator.run(UPGRADE)
    assert operator.secrets().keys() == before.keys()


@pytest.mark.parametrize("value", ["tls.source=secrets", "tls.clients=false", "tls.secrets.peer=b"])
def test_upgrade_keeps_the_certificates_of_cert_manager(operator, cert_manager, released, value):
    operator.run(f"{released} {CERT_MANAGER} --set tls.secrets.peer=a")
    issue(operator, "a", *MOUNTED[1:])
    upgrade_as_advised(operator, f"--set {value}")
    operator.run("kubectl get certificate a kvshim-server kvshim-client")


@pytest.mark.parametrize("source", ["secrets", "cert-manager"])
def test_upgrade_that_deletes_nothing_is_not_refused(operator, cert_manager, released, source):
    operator.run(f"{released} --set tls.source={source}")
    issue(operator, *MOUNTED)
    operator.run(f"{UPGRADE}; {UPGRADE} --set replicas=5")


def test_upgrade_refuses_a_new_name(operator, install):
    operator.run(install)
    before = operator.secrets()
    assert "fullnameOverride" in operator.run(f"{UPGRADE} --set fullnameOverride=other", code=1)
    assert operator.secrets() == before


def test_notes_advise_only_upgrades_that_succeed(operator):
    notes = operator.run(INSTALL)
    assert "tls.source" not in notes
    (command,) = re.findall("(?m)^  (helm .*)", notes)
    operator.run(command.replace("CHART", FOLDER))


def test_notes_warn_of_issuers_with_one_root(operator, cert_manager):
    assert "root CA" not in operator.run(f"{INSTALL} {CERT_MANAGER}")
    issuers = "tls.issuers.peer.name=peers,tls.issuers.client.name=clients"
    assert "root CA" in operator.run(f"{UPGRADE} --set {issuers}")


def test_notes_warn_that_the_password_variable_has_no_effect(operator):
    notes = operator.run(f"{INSTALL} --set env.ETCD_ROOT_PASSWORD=swordfish")
    assert "ETCD_ROOT_PASSWORD" in notes
    assert "swordfish" not in notes
