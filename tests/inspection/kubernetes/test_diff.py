"""What changed between two versions, and who changed it."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.inspection.kubernetes import line_diff
from kvshim.inspection.kubernetes.diff import changes, manager, summary, unified
from kvshim.inspection.kubernetes.noise import is_noise
from kvshim.inspection.kubernetes.values import Decoder
from tests.inspection.kubernetes.stored import as_json, as_protobuf, field
from tests.support.messages import wording


def decode(stored):
    return Decoder().decode(b"key", stored)


def widget(spec=None, status=None, **metadata):
    content = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}
    return decode(as_json(content | {"status": status, "spec": spec}))


def secret(password):
    return decode(as_protobuf({"apiVersion": "v1", "kind": "Secret", "data": {"p": password}}))


def entry(name, fields, time="2026-01-01T00:00:00Z"):
    return {"manager": name, "operation": "Update", "time": time, "fieldsV1": {"f:spec": fields}}


A, B = {"name": "a", "image": "a:1"}, {"name": "b", "image": "b:1"}
LATER = "2026-01-01T00:00:09Z"


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        (None, widget(), "created"),
        (widget(), None, "deleted"),
        (widget(), widget(), "unchanged"),
        (widget({"n": 1}, 1, generation=1), widget({"n": 2}, 2), "spec.n: 1 -> 2 (+1 more)"),
        (widget({"n": 1}), widget({"n": True}), "spec.n: 1 -> true"),
        (widget({"n": 1}), widget({"n": "1"}), 'spec.n: 1 -> "1"'),
        (widget({"a.b": 1}), widget({}), 'spec["a.b"]: removed'),
        (widget([B]), widget([A, B]), 'spec[0]: added {"name": "a", "image": "a:1"}'),
        (widget([A, B]), widget([B, A]), "spec[0].name: a -> b (+3 more)"),
        (widget("x" * 99 + "a"), widget("x" * 99 + "b"), f"spec: ...{'x' * 20}a -> ...{'x' * 20}b"),
        (widget(1), widget(2, deletionTimestamp=LATER), "deletion began"),
        (secret("YQ=="), secret("Yg=="), "data.p: changed (hidden)"),
        (secret("YQ=="), secret("YQ=="), "unchanged"),
        (decode(b'{"a":1}'), decode(b'{ "a": 1 }\n'), wording("inspect.reformatted")),
        (decode(b"a"), decode(b"b\n"), "a -> b\\n"),
        (decode(b"\0"), decode(b"\0\0"), "changed (1 -> 2 bytes)"),
        (decode(b"k8s:enc:a"), decode(b"k8s:enc:b"), "changed (encrypted)"),
    ],
)
def test_summary_names_the_most_telling_change(old, new, line):
    assert summary(old, new) == line


def test_a_change_in_an_unknown_field_is_not_called_unchanged():
    pod = {"apiVersion": "v1", "kind": "Pod"}
    old, new = (decode(as_protobuf(pod, extra=field(99, number))) for number in (1, 2))
    assert changes(old, new) == []
    assert summary(old, new) != summary(old, old)
    assert not is_noise(old, new)


def test_noise_is_status_heartbeats_and_bookkeeping_of_objects():
    beat = {"control-plane.alpha.kubernetes.io/leader": LATER}
    assert is_noise(widget(1, "old"), widget(1, "new", annotations=beat, generation=2))
    assert not is_noise(widget(1, "old"), widget(2, "new"))
    assert not is_noise(widget(), widget(annotations=beat | {"note": "mine"}))
    assert not is_noise(widget(), None)
    assert not is_noise(secret("YQ=="), secret("Yg=="))
    assert not is_noise(decode(b'{"status":1}'), decode(b'{"status":2}'))


def test_unified_diff_has_context_and_no_bookkeeping():
    old, new = widget(list(range(9)), generation=1), widget([*range(8), 9], generation=2)
    assert unified(old, new) == [
        *["@@ -10,5 +10,5 @@", " - 5", " - 6", " - 7", "-- 8", "+- 9", " status: null"]
    ]
    assert unified(old, old) == []
    assert unified(None, decode(b"a")) == ["@@ -0,0 +1,1 @@", "+a"]


def test_unified_diff_shows_that_a_hidden_value_changed():
    lines = unified(secret("YQ=="), secret("Yg=="))
    assert [line for line in lines if line[0] in "+-"] == [
        "-  p: (hidden)",
        "+  p: (hidden, changed)",
    ]


def test_manager_is_who_took_the_field_and_not_who_lost_it():
    item = 'k:{"name":"b"}'
    old = widget([A, B], managedFields=[entry("helm", {item: {"f:name": {}, "f:image": {}}})])
    entries = [entry("helm", {item: {"f:name": {}}}), entry("kubectl-set", {item: {"f:image": {}}})]
    assert manager(old, widget([A, B | {"image": "b:2"}], managedFields=entries)) == "kubectl-set"
    assert manager(None, old) == "helm"
    assert manager(old, None) == ""


def test_manager_is_found_when_its_entry_stays_the_same():
    entries = [entry("helm", {"f:a": {}}), entry("scaler", {"f:n": {}})]
    old, new = (widget({"a": 0, "n": n}, managedFields=entries) for n in (1, 2))
    assert manager(old, new) == "scaler"


def test_a_removal_has_a_manager_only_if_an_entry_has_a_new_time():
    old = widget({"m": {"x": 1}}, managedFields=[entry("helm", {"f:m": {".": {}, "f:x": {}}})])
    assert manager(old, widget({"m": {}}, managedFields=[entry("helm", {"f:m": {}})])) == ""
    applied = widget({"m": {}}, managedFields=[entry("helm", {"f:m": {}}, LATER)])
    assert manager(old, applied) == "helm"


def marked(old, new):
    lines = unified(*(decode("".join(f"{line}\n" for line in e).encode()) for e in (old, new)))
    return [line for line in lines if line[0] in "+-"]


@pytest.mark.parametrize("distinct", [1, 7, 9000])
def test_two_distant_changes_in_a_large_value_mark_only_their_lines(distinct):
    old = [n % distinct for n in range(9000)]
    old[100], old[8900] = "a", "b"
    new = [{"a": "c", "b": "d"}.get(line, line) for line in old]
    assert marked(old, new) == ["-a", "+c", "-b", "+d"]


def test_thousands_of_changes_and_a_moved_block_mark_only_their_lines():
    old = [line for n in range(3000) for line in (f"name {n}", f"value {n % 5}", "end")]
    assert len(marked(old, [line.replace("value 1", "value 2") for line in old])) == 2 * 600
    assert len(marked(old, old[900:] + old[:900])) == 2 * 900


@given(*[st.lists(st.sampled_from("aabbcdefg"), max_size=30)] * 2, st.sampled_from([2, 500]))
def test_the_hunks_turn_the_old_lines_into_the_new_ones(old, new, edits_max):
    with patch.object(line_diff, "_EDITS_MAX", edits_max):
        lines = list(line_diff.hunks(old, new))
    built, at = [], 0
    for line in lines:
        if line[0] == "@":
            first, count = map(int, line.split()[1][1:].split(","))
            built += old[at : (at := first - bool(count))]
            continue
        if line[0] != "+":
            assert old[at] == line[1:]
            at += 1
        built += line[1:] * (line[0] != "-")
    assert built + old[at:] == new
