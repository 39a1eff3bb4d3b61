"""Decoding, hiding and printing of values. conformance/ compares with Kubernetes' own fixtures."""

import base64
import json

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from kvshim.base.text import printable
from kvshim.inspection.kubernetes.diff import manager, summary, unified
from kvshim.inspection.kubernetes.paths import BadPath, format_path, parse_path
from kvshim.inspection.kubernetes.render import _dump, as_text, to_json, to_yaml
from kvshim.inspection.kubernetes.values import Decoder, Format, Secrets
from tests.inspection.kubernetes.stored import AWKWARD_TEXTS, as_json, as_protobuf, envelope, field
from tests.inspection.support import secret
from tests.support.messages import says, wording

KEY = b"/registry/pods/shop/web"
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {
        "name": "web",
        "labels": {"a.b/c": "d"},
        "creationTimestamp": "2026-01-02T03:04:05Z",
    },
    "spec": {
        "containers": [{"name": "web", "image": "web:1", "ports": [{"containerPort": 80}]}],
        "volumes": [{"name": "tmp", "emptyDir": {"sizeLimit": "1Gi"}}],
        "priority": 0,
    },
}
PASSWORD = base64.b64encode(b"hunter2").decode()
SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {
        "name": "db",
        "annotations": {
            "kubectl.kubernetes.io/last-applied-configuration": "hunter2",
            "some.tool/copy": '{"stringData": {"password": "hunter2"}}',
            "team": "shop",
        },
    },
    "data": {"password": PASSWORD},
}


def decode(value, key=KEY):
    return Decoder().decode(key, value)


def shown_everywhere(key, stored):
    value, other = decode(stored, key), decode(as_protobuf(POD))
    fields = [Decoder().field(key, stored, path) for path in ("", "data", "metadata.annotations")]
    manager(other, value)
    lines = [summary(other, value), *unified(other, value), to_json([value.content, fields])]
    json.dumps([value.content, fields], allow_nan=False, ensure_ascii=False).encode()
    return as_text(value) + "\n".join(lines)


@pytest.mark.parametrize("store", [as_protobuf, as_json])
def test_an_object_decodes_whole_and_by_path(store):
    value = decode(store(POD))
    assert (value.format, value.content, value.warning) == (Format.OBJECT, POD, "")
    expected = {
        "kind": "Pod",
        ".spec.containers[0].image": "web:1",
        "$.spec.containers[-1].ports": [{"containerPort": 80}],
        'metadata.labels["a.b/c"]': "d",
        "spec.volumes[0].emptyDir.sizeLimit": "1Gi",
        "spec.priority": 0,
        "spec.containers[1].image": None,
        "spec.containers.image": None,
        "spec.nodeName": None,
        "status.phase": None,
        "no.such": None,
    }
    assert {path: Decoder().field(KEY, store(POD), path) for path in expected} == expected


def test_a_zero_is_left_out_where_kubernetes_leaves_it_out():
    stored = as_protobuf(POD | {"spec": {"nodeName": "", "hostPID": False, "hostUsers": False}})
    assert decode(stored).content["spec"] == {"hostUsers": False}
    assert Decoder().field(KEY, stored, "spec.nodeName") is None


@pytest.mark.parametrize("path", ["a..b", "a[", "a[*]", "a.*", "a b", "a[0]b", '["\\x"]'])
def test_an_invalid_path_is_refused(path):
    with pytest.raises(BadPath):
        Decoder().field(KEY, b"{}", path)


def test_a_printed_path_parses_to_its_steps():
    for text in [*AWKWARD_TEXTS, "$", "$a"]:
        assert parse_path(format_path((text, 0, text))) == (text, 0, text)


def test_a_field_of_a_newer_kubernetes_is_reported():
    value = decode(as_protobuf(POD, extra=field(99, 0)))
    assert value.content == POD
    assert says(value.warning, wording("kubernetes.newer", first="field 99 of Pod", more=""))


def test_the_zero_of_a_removed_field_is_not_reported():
    cluster_name = field(15, "")  # in every object that Kubernetes wrote up to 1.24
    assert decode(envelope("v1", "Pod", field(1, cluster_name))).warning == ""


def test_an_unknown_kind_shows_its_metadata_and_is_reported():
    value = decode(envelope("new.k8s.io/v1", "Thing", field(1, field(1, "a")) + field(2, "b")))
    assert value.content["metadata"] == {"name": "a"}
    assert says(value.warning, wording("kubernetes.newer", first="the kind Thing of new.k8s.io/v1"))


def nested_workload(depth):
    message = b""
    for _ in range(depth):
        message = field(9, message)  # a template of pod groups holds further ones
    return envelope("scheduling.k8s.io/v1alpha3", "Workload", field(2, field(3, message)))


def nested_review(depth):
    message = b""
    for _ in range(depth):
        message = field(6, field(2, message))  # a decision holds named ones, which hold a decision
    return envelope("authorization.k8s.io/v1", "SubjectAccessReview", field(3, field(5, message)))


ODD_VALUES = [
    (b"", Format.TEXT),
    (b"10.0.0.1", Format.TEXT),
    (b"\x1b]0;title\x07\n\xe2\x80\xae", Format.TEXT),
    (b'{"leader": "a"}', Format.JSON),
    (b'["\\u001b[2J", "\\u009b", "\\ud83d\\ude00"]', Format.JSON),
    (
        b'{"apiVersion":"v1","kind":"A","metadata":{"managedFields":[1,{"fieldsV1":2}]}}',
        Format.OBJECT,
    ),
    (b"{not json", Format.TEXT),
    (b'{"a": NaN}', Format.TEXT),
    (b"[1e999]", Format.TEXT),
    (b"[" + b"9" * 5000 + b"]", Format.TEXT),
    (b'["\\ud800"]', Format.TEXT),
    (b"[" * 120 + b"]" * 120, Format.JSON),
    (b"[" * 500 + b"]" * 500, Format.TEXT),
    (b"[" * 50_000, Format.TEXT),
    (b"\xff\x00", Format.BYTES),
    (b"k8s\0", Format.BYTES),
    (as_protobuf(POD)[:-3], Format.BYTES),
    (envelope("v1", "Pod", field(1, field(8, field(1, 2**62)))), Format.BYTES),
    (envelope("v1", "Pod", field(1, field(1, b"\xff"))), Format.OBJECT),
    (nested_workload(5), Format.OBJECT),
    (nested_workload(200), Format.BYTES),
    (nested_workload(2000), Format.BYTES),
    (nested_review(5), Format.OBJECT),
    (nested_review(100), Format.BYTES),
    (b"k8s:enc:", Format.ENCRYPTED),
    (b"k8s:enc:aesgcm:v1:\x1b[2J:x", Format.ENCRYPTED),
]


@pytest.mark.parametrize(("stored", "form"), ODD_VALUES, ids=range(len(ODD_VALUES)))
def test_an_odd_value_is_shown_without_control_characters(stored, form):
    assert decode(stored).format is form
    shown = shown_everywhere(KEY, stored).replace("\n", "")
    assert printable(shown) == shown


@settings(max_examples=60)
@given(st.integers(0, len(as_protobuf(POD))), st.binary(max_size=3), st.integers(0, 3))
def test_a_damaged_object_never_raises(position, inserted, removed):
    stored = as_protobuf(POD)
    assert shown_everywhere(KEY, stored[:position] + inserted + stored[position + removed :])


@pytest.mark.parametrize("key", [b"/registry/secrets/shop/db", b"/other/secrets/shop/db"])
@pytest.mark.parametrize("store", [as_protobuf, as_json])
@pytest.mark.parametrize("end", [None, -2], ids=["whole", "truncated"])
def test_a_secret_is_hidden_in_every_output(key, store, end):
    stored = store(SECRET)[:end]
    shown = shown_everywhere(key, stored)
    assert "hunter2" not in shown
    assert PASSWORD not in shown
    assert decode(stored, key).format is not Format.BYTES


def test_a_hidden_secret_keeps_its_names_and_is_shown_on_request():
    hidden = decode(as_protobuf(SECRET)).content
    assert list(hidden["data"]) == ["password"]
    assert hidden["metadata"]["annotations"]["team"] == "shop"
    assert Decoder(secrets=Secrets.SHOW).decode(KEY, as_protobuf(SECRET)).content == SECRET


def test_yaml_is_read_back_exactly_and_quotes_what_only_kubectl_would_convert():
    content = {"values": AWKWARD_TEXTS, "keys": dict.fromkeys(AWKWARD_TEXTS, 1)}
    assert yaml.safe_load(to_yaml(content)) == content
    assert to_yaml(["y", "1e3", "0o17", "100m", "a\nb\n"]) == (
        '- "y"\n- "1e3"\n- "0o17"\n- 100m\n- |\n  a\n  b\n'
    )


def test_yaml_is_what_pyyaml_writes_for_each_awkward_text_in_each_place():
    for text in (*AWKWARD_TEXTS, "k" * 99, "k" * 130):
        content = {"a": [text, [text], {text: text}], text: {"b": [{text: [{}, [], 1.5e30]}]}}
        assert to_yaml(content) == _dump(content)


YAML_TEXTS = st.text("ay1.-_/$ :#\n'\"é{|", max_size=6) | st.text(max_size=3)


@given(
    st.recursive(
        YAML_TEXTS | st.integers() | st.booleans() | st.none(),
        lambda inner: st.lists(inner) | st.dictionaries(YAML_TEXTS, inner),
        max_leaves=12,
    )
)
def test_yaml_is_what_pyyaml_writes(content):
    assert to_yaml(content) == _dump(content)


def test_hiding_a_secret_does_not_change_a_value_that_shares_its_parts():
    stored = secret("password")
    shown = Decoder(secrets=Secrets.SHOW).decode(b"key", stored)
    assert "password" not in str(Decoder().decode(b"key", stored).content["metadata"])
    assert "password" in str(shown.content["metadata"])
