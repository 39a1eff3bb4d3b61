"""kvshim decodes Kubernetes' protobuf to the JSON that Kubernetes itself gives.

k8s.io/api has a pair of files for every kind, with all fields set. They are read from the Go module
cache, at the version that conformance/kubernetes/go.mod pins.
"""

import json
import subprocess

import pytest

from conformance.kubernetes.kubectl import PROGRAM as KUBECTL
from kvshim.inspection.kubernetes.paths import format_path
from kvshim.inspection.kubernetes.render import to_yaml
from kvshim.inspection.kubernetes.table import table
from kvshim.inspection.kubernetes.values import Decoder, Secrets
from scripts import kubernetes_types
from tests.inspection.kubernetes.stored import AWKWARD_TEXTS

DECODER = Decoder(secrets=Secrets.SHOW)


@pytest.fixture(scope="module")
def testdata():
    return kubernetes_types.module("k8s.io/api").folder / "testdata"


def objects(folder):
    """The stored bytes and the JSON of each kind with an ObjectMeta, as stored kinds have."""
    for path in sorted(folder.glob("*.pb")):
        expected = json.loads(path.with_suffix(".json").read_text())
        if "uid" in expected.get("metadata", {}) and "after_roundtrip" not in path.name:
            yield path.name, path.read_bytes(), expected


def leaves(content, path=()):
    yield path, content
    if isinstance(content, dict | list):
        for step, each in content.items() if isinstance(content, dict) else enumerate(content):
            yield from leaves(each, (*path, step))


def test_every_kind_decodes_to_the_json_of_its_fixture(testdata):
    decoded = {
        name: (DECODER.decode(b"", data), expected)
        for name, data, expected in objects(testdata / "HEAD")
    }

    assert [name for name, (value, expected) in decoded.items() if value.content != expected] == []
    assert [name for name, (value, _) in decoded.items() if value.warning] == []
    kinds = {expected["kind"] for _, expected in decoded.values()}
    stored_as_json = {"APIService", "CustomResourceDefinition"}
    assert {each.kind for each in table().resources.values()} - kinds == stored_as_json


def test_a_field_equals_that_part_of_the_fixture(testdata):
    compared = 0
    for name, data, expected in objects(testdata / "HEAD"):
        if name.startswith(("core.v1.", "admissionregistration.k8s.io.v1.", "certificates.")):
            for path, part in leaves(expected):
                assert DECODER.field(b"", data, format_path(path)) == part, (name, path)
                compared += 1
    assert compared > 5000


def test_the_committed_table_is_what_the_generator_writes():
    assert kubernetes_types.TABLE.read_text() == kubernetes_types.generate()


def test_kubectl_reads_our_yaml_back_exactly(tmp_path):
    spec = {
        "values": AWKWARD_TEXTS,
        "keys": dict.fromkeys(AWKWARD_TEXTS, 1),
        "others": [0, -1, 2**63 - 1, 0.5, 1e-7, 1e30, True, None, {}, [], [[1]]],
        "zlast": "a block at the end\n",
    }
    widget = {
        "apiVersion": "example.com/v1",
        "kind": "Widget",
        "metadata": {"name": "y"},
        "spec": spec,
    }

    command = [KUBECTL, "--kubeconfig=/dev/null", "patch", "--local", "--type=json", "-p", "[]"]
    done = subprocess.run(
        [*command, "-f", "-", "-o", "json"],
        input=to_yaml(widget).encode(),
        stdout=subprocess.PIPE,
        env={"HOME": str(tmp_path)},
        check=True,
    )

    assert json.loads(done.stdout) == widget
