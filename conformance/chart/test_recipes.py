"""The recipes of docs/helm.md that need one member, run to the letter."""

import os

import pytest

from conformance.chart.first_pod import FirstPod
from conformance.chart.shell import INSTALL, UPGRADE
from conformance.real_cluster.blocks import block
from tests.support.datastore import BUILD_DIR
from tests.support.terminal import paste
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.xdist_group("chart"), pytest.mark.timeout(600)]

GET = "kubectl exec kvshim-0 -- etcdctl get key"


@pytest.fixture
def pod(operator):
    made = FirstPod(operator)
    yield made
    made.terminate()


def wait_ready(pod):
    wait_until(lambda: pod.passes("readyz"), 90, pod.tail, ignoring=OSError, every=0.5)


@pytest.mark.parametrize("tls", ["false", "true"])
def test_release_passes_its_test_with_passwords(operator, pod, tls):
    operator.run(f"{INSTALL} --set replicas=1,tls.clients={tls}")
    pod.start()
    wait_ready(pod)

    pod.enter(block("helm-passwords"))

    pod.enter(f'{GET} --user "root:$(cat password)"')
    pod.enter(f"{GET} --user root:wrong", code=2)
    pod.enter(GET, code=0 if tls == "true" else 1)  # the pod's certificate is root's
    pod.enter("kubectl exec kvshim-0 -- kvshim status")
    operator.run(f"{UPGRADE} --set testPasswordSecret=")
    pod.enter("helm test kvshim", code=0 if tls == "true" else 1)


def test_new_release_starts_once_its_backup_folder_exists(operator, pod):
    operator.run(f"{INSTALL} --set replicas=1,backup.claim=backups,backup.to=/backups/tenant")
    pod.start()
    assert not pod.passes("readyz")

    pod.enter(block("helm-backup-folder"))

    wait_ready(pod)
    pod.enter("kubectl exec kvshim-0 -- kvshim backup now")
    assert any((pod.root / "backups/tenant").iterdir())


def test_passwords_outside_the_chart(datastore, tmp_path):
    variables = {"PATH": f"{BUILD_DIR}:{os.environ['PATH']}", "ETCDCTL_ENDPOINTS": datastore.target}
    paste(block("passwords"), env=variables, cwd=tmp_path)
    assert datastore.etcdctl("get", "key", check=False).returncode
    datastore.etcdctl("get", "key", f"--user=root:{(tmp_path / 'password').read_text()}")
