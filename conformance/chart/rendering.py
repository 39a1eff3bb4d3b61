"""Renders the chart as the release `db` in the namespace `tenant`, without a cluster."""

import re
import subprocess
from functools import cache

import yaml

from conformance.real_cluster import addons
from tests.support.datastore import REPOSITORY

CHART = REPOSITORY / "deploy/helm/kvshim"
PREVIEW = "tls.allowTemplate=true"
OWN_SECRETS = "tls.source=secrets"


def helm(*arguments: object) -> subprocess.CompletedProcess:
    command = [addons.helm(), *arguments, "--namespace=tenant", "--kube-version=1.30.0"]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@cache
def render(values: str, *options: str) -> dict[str, dict]:
    done = helm("template", "db", CHART, f"--set={values}", *options)
    assert done.returncode == 0, done.stderr
    return objects_in(done.stdout)


def objects_in(manifest: str) -> dict[str, dict]:
    """The objects, by KIND/NAME."""
    objects = filter(None, yaml.safe_load_all(manifest))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


def pod_of(objects: dict, name: str = "db") -> dict:
    return objects[f"StatefulSet/{name}"]["spec"]["template"]


def variables_of(objects: dict, name: str = "db", namespace: str = "tenant") -> dict[str, str]:
    """What a kubelet gives pod 0, if the objects are in this namespace."""
    fields = {"metadata.name": f"{name}-0", "metadata.namespace": namespace}
    variables = dict(objects[f"ConfigMap/{name}"]["data"])
    for each in pod_of(objects, name)["spec"]["containers"][0]["env"]:
        if "valueFrom" in each:
            value = fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
        else:
            value = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], each["value"])
        variables[each["name"]] = value
    return variables
