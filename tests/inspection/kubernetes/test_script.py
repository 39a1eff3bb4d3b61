"""The script of `undo -o` in a real bash. conformance/undo runs it with kubectl."""

import os
import subprocess

import pytest

from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import Once
from kvshim.inspection.kubernetes.plan import KnownObjects
from kvshim.inspection.kubernetes.script import script_of
from kvshim.inspection.kubernetes.undo import Incident, plan_incident
from tests.inspection.kubernetes.objects import shop, value
from tests.support.messages import says, wording

SYSTEM = "namespaces/kube-system"
ACCOUNT = "serviceaccounts/default --namespace=shop"
CA = "configmaps/kube-root-ca.crt --namespace=shop"
PRESENT = {
    Name("namespaces", "", "kube-system"): "system",
    shop("serviceaccounts", "default"): "account",
    shop("configmaps", "kube-root-ca.crt"): "ca",
}


def run(folder, *commands):
    bash = ["bash", "-c", script_of(commands, {})]
    return subprocess.run(bash, cwd=folder, text=True, capture_output=True, check=False)


def test_skipped_command_is_named_as_plain_text(tmp_path):
    name = "$(touch injected)"
    step = Once(["mkdir", name], ["test", "-d", name])
    assert "mkdir" not in run(tmp_path, step).stdout

    again = run(tmp_path, step)
    assert (again.returncode, again.stderr) == (0, "")
    assert f"mkdir '{name}'" in again.stdout
    assert [path.name for path in tmp_path.iterdir()] == [name]


def test_failure_stops_the_script(tmp_path):
    done = run(tmp_path, Once(["false"], ["false"]), ["touch", "later"])
    assert (done.returncode, done.stdout) == (1, "")
    assert not (tmp_path / "later").exists()


def undo_in(folder, uids, *arguments):
    """Run a script where kubectl shows only these objects, and is forbidden all others."""
    present = {name: value({"metadata": {"uid": uid}}) for name, uid in PRESENT.items()}
    plan = plan_incident(Incident({shop("secrets"): value({})}, {}), KnownObjects(present.get))
    (folder / "undo.sh").write_text(script_of([["touch", "changed"]], plan.landmarks))
    cases = "".join(f'"get {name} -o "*) printf {uid};; ' for name, uid in uids.items())
    kubectl = folder / "kubectl"
    kubectl.write_text(f'#!/bin/sh\ncase "$*" in {cases}*) echo Forbidden >&2; exit 1;; esac\n')
    kubectl.chmod(0o700)
    variables = {"PATH": f"{folder}:{os.defpath}"}
    bash = ["bash", "undo.sh", *arguments]
    done = subprocess.run(
        bash, cwd=folder, env=variables, text=True, capture_output=True, check=False
    )
    assert (folder / "changed").exists() == (done.returncode == 0)
    return done.returncode, done.stderr


@pytest.mark.parametrize(
    "uids",
    [{SYSTEM: "system", ACCOUNT: "newer"}, {ACCOUNT: "account"}, {CA: "ca"}],
    ids=["administrator", "one namespace", "its configmaps"],
)
def test_script_runs_quietly_in_its_own_cluster(tmp_path, uids):
    assert undo_in(tmp_path, uids) == (0, "")


@pytest.mark.parametrize(
    "uids",
    [dict.fromkeys((SYSTEM, ACCOUNT, CA), "other"), {ACCOUNT: "other"}, {}],
    ids=["administrator", "one namespace", "no answer"],
)
def test_script_changes_another_or_a_rebuilt_cluster_only_on_request(tmp_path, uids):
    code, said = undo_in(tmp_path, uids)
    assert code == 1
    assert says(said, wording("undo_script.other_cluster", "--any-cluster"))
    assert ("Forbidden" in said) == (SYSTEM not in uids)
    assert undo_in(tmp_path, uids, "--any-cluster") == (0, "")
