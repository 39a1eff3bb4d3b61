"""Values that are left empty, or that come from a parent chart, and the manual's image."""

import re
import shlex
import shutil

import pytest
import yaml

from conformance.chart.rendering import CHART, OWN_SECRETS, helm, objects_in, pod_of, render
from conformance.real_cluster.blocks import block
from tests.support.datastore import REPOSITORY

pytestmark = pytest.mark.skipif(not shutil.which("micromamba"), reason="needs micromamba")

IDS = ("runAsUser", "runAsGroup", "fsGroup")
GO_ERROR = re.compile(r"nil pointer|wrong type|invalid value|error calling|<nil>|%!|YAML parse")


def each_left_empty(values):
    for key, value in values.items():
        yield {key: None}
        if isinstance(value, dict):
            yield from ({key: inner} for inner in each_left_empty(value))


def test_empty_value_is_accepted_or_refused_by_name(tmp_path):
    wrong = {}
    for values in each_left_empty(yaml.safe_load((CHART / "values.yaml").read_text())):
        (file := tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
        (preview := tmp_path / "preview.yaml").write_text("tls: {allowTemplate: true}")
        (source := tmp_path / "source.yaml").write_text("tls: {source: cert-manager}")
        # Only Helm's own certificates are slow to render.
        first = preview if "tls" in values else source
        done = helm("template", "db", CHART, "-f", first, "-f", file)
        key = re.findall(r"\w+", file.read_text())[-2]
        if GO_ERROR.search(done.stdout + done.stderr) or (
            done.returncode and key not in done.stderr
        ):
            wrong[file.read_text()] = done.stderr
    assert wrong == {}


def test_parent_chart_leaves_the_ids_to_the_platform(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/kvshim")
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0"}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    values = yaml.safe_load(block("helm-platform-ids")) | {"tls": {"source": "secrets"}}
    (tmp_path / "values.yaml").write_text(yaml.safe_dump({"kvshim": values}))

    objects = objects_in(helm("template", "db", tmp_path).stdout)

    for pod in (pod_of(objects, "db-kvshim"), objects["Pod/db-kvshim-test"]):
        assert pod["spec"]["securityContext"].keys().isdisjoint(IDS)
        assert pod["spec"]["securityContext"]["runAsNonRoot"]


def test_null_removes_an_id_and_zero_does_not():
    ids = "podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=0"
    context = pod_of(render(f"{OWN_SECRETS},{ids}"))["spec"]["securityContext"]
    assert {name: context[name] for name in IDS if name in context} == {
        "runAsGroup": 0,
        "fsGroup": 65532,
    }


def test_pods_pull_the_image_that_the_manual_pushes():
    build, push = map(shlex.split, block("helm-push-image").splitlines())
    target = build[build.index("--target") + 1]
    assert f" AS {target}\n" in (REPOSITORY / "Dockerfile").read_text()
    (value,) = re.findall(
        r"`--set (image\.repository=\S+)`", (REPOSITORY / "docs/helm.md").read_text()
    )
    (container,) = pod_of(render(f"{OWN_SECRETS},{value}"))["spec"]["containers"]
    assert container["image"] == build[build.index("-t") + 1] == push[-1]
