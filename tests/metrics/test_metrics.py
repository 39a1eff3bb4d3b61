"""The metrics page compared with its documentation, and kvshim's own instruments."""

import asyncio
import gc
import math
import re
import time

import pytest

from kvshim.base.errors import Code
from kvshim.config.model import MetricsLevel
from kvshim.metrics.calls import CLIENT_VERSIONS_MAX, CODE_LABELS, CallKind
from kvshim.metrics.exposition import go_number
from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import Callback, CallbackKind
from kvshim.metrics.registry import Metrics
from kvshim.metrics.runtime import BUSY_INTERVAL_SECONDS, SAMPLE_INTERVAL_SECONDS, Sampler
from tests.metrics.metrics_page import PAGE as DOCUMENT
from tests.metrics.metrics_page import full_metrics, method, rendered

pytestmark = pytest.mark.ci

ROW = re.compile(r"^\| `(?P<name>\w+)` \| (?P<type>\w+) \| (?P<labels>[\w, ]*)\|", re.MULTILINE)
SUFFIXES = {"histogram": ("_bucket", "_count", "_sum"), "counter": ("",), "gauge": ("",)}


def documented() -> dict[str, tuple[str, frozenset[str]]]:
    rows = ROW.finditer(DOCUMENT.read_text())
    return {
        row["name"]: (row["type"], frozenset(filter(None, row["labels"].strip().split(", "))))
        for row in rows
    }


def test_the_document_lists_every_metric_with_type_and_labels():
    shown: dict[str, tuple[str, frozenset[str]]] = {}
    for family in full_metrics().library.collect():
        name = family.name
        labels = {label for sample in family.samples for label in sample.labels}
        shown[name] = (family.type, frozenset(labels - {"le"}))
    assert shown == documented()


def test_the_rows_of_the_document_are_up_to_date():
    page = DOCUMENT.read_text()
    assert rendered(page) == page, "run: python -m tests.metrics.metrics_page"


def test_names_in_the_document_are_those_on_the_page():
    page = full_metrics().render().decode()
    for name, (kind, _) in documented().items():
        assert f"# TYPE {name} {kind}\n" in page
        for suffix in SUFFIXES[kind]:
            assert re.search(rf"^{name}{suffix}[{{ ]", page, re.MULTILINE), name
    assert "_created" not in page


def test_a_metric_is_hidden_until_its_callback_is_set():
    metrics = Metrics()
    assert "etcd_server_has_leader" in metrics.unwired()
    assert b"etcd_server_has_leader" not in metrics.render()
    metrics.server.has_leader.read_from(lambda: 1.0)
    assert "etcd_server_has_leader" not in metrics.unwired()
    assert b"\netcd_server_has_leader 1\n" in metrics.render()


def test_a_callback_is_read_at_each_scrape():
    metrics, revision = Metrics(), 1
    metrics.mvcc.current_revision.read_from(lambda: revision)
    assert metrics.registry.get_sample_value("etcd_debugging_mvcc_current_revision") == 1
    revision = 7
    assert metrics.registry.get_sample_value("etcd_debugging_mvcc_current_revision") == 7


def test_two_callbacks_of_a_name_are_refused():
    registry = Registry()
    Callback(registry, CallbackKind.GAUGE, "twice", "")
    with pytest.raises(ValueError, match="Duplicated"):
        Callback(registry, CallbackKind.GAUGE, "twice", "")


def test_a_new_cluster_version_replaces_its_metric():
    metrics = Metrics()
    metrics.server.set_cluster_version("3.6.0")
    metrics.server.set_cluster_version("3.7.0")
    page = metrics.render()
    assert b'etcd_cluster_version{cluster_version="3.7.0"} 1' in page
    assert b"3.6.0" not in page


def test_every_method_and_code_has_a_metric_before_the_first_call():
    """A rate must begin with the first failure, not with the second."""
    metrics = Metrics()
    method(metrics)
    lines = re.findall(r"^grpc_server_handled_total{.*", metrics.render().decode(), re.MULTILINE)
    assert len(lines) == len(Code) == 17
    assert all(line.endswith(" 0") for line in lines)


def test_numbers_are_written_as_go_writes_them():
    written = {
        0: "0",
        1.0: "1",
        -3: "-3",
        0.5: "0.5",
        20480: "20480",
        999_999: "999999",
        1e6: "1e+06",
        -2_097_152: "-2.097152e+06",
        2_147_483_648: "2.147483648e+09",
        1797612679.72: "1.79761267972e+09",
        0.0001: "0.0001",
        0.00001234: "1.234e-05",
        2.0**64: "1.8446744073709552e+19",
        math.inf: "+Inf",
        -math.inf: "-Inf",
    }
    assert {value: go_number(value) for value in written} == written
    assert go_number(math.nan) == "NaN"


def test_a_counter_keeps_its_name_and_labels_are_escaped():
    metrics = Metrics()
    metrics.health.health_success.total += 1
    metrics.server.promotions_refused.read_all_from(lambda: {('say "no"\n\\',): 2})
    page = metrics.render().decode()
    assert "# TYPE etcd_server_health_success counter\netcd_server_health_success 1\n" in page
    assert 'learner_promote_failures{Reason="say \\"no\\"\\n\\\\"} 2\n' in page


def test_request_durations_are_labelled_by_etcds_types():
    metrics = Metrics()
    method(metrics).call_ended(Code.OK, 0.1)
    metrics.calls.method(CallKind.UNARY, "/etcdserverpb.KV/Compact").call_ended(Code.ABORTED, 2)
    metrics.calls.method(CallKind.UNARY, "/etcdserverpb.Cluster/MemberList").call_ended(Code.OK, 1)
    get = metrics.registry.get_sample_value
    name = "etcd_server_request_duration_seconds_count"
    assert get(name, {"type": "Range", "success": "true"}) == 1
    assert get(name, {"type": "Compaction", "success": "false"}) == 1
    assert get("etcd_server_range_duration_seconds_count", {"success": "true"}) == 1
    assert metrics.render().decode().count("\netcd_server_request_duration_seconds_count") == 2


def test_codes_are_spelled_as_in_go():
    assert CODE_LABELS[Code.OK] == "OK"
    assert CODE_LABELS[Code.CANCELLED] == "Canceled"
    assert CODE_LABELS[Code.INVALID_ARGUMENT] == "InvalidArgument"
    assert CODE_LABELS[Code.DATA_LOSS] == "DataLoss"
    assert len(set(CODE_LABELS.values())) == len(Code)


def test_client_versions_on_the_page_are_limited():
    metrics = Metrics()
    counters = method(metrics)
    for number in range(10 * CLIENT_VERSIONS_MAX):
        counters.call_started(f"3.{number}")
    counters.call_started("x" * 1000)
    counters.call_started(None)
    page = metrics.render().decode()
    lines = re.findall(r"^etcd_server_client_requests_total{.*", page, re.MULTILINE)
    assert len(lines) <= CLIENT_VERSIONS_MAX + 1
    other = metrics.registry.get_sample_value(
        "etcd_server_client_requests_total", {"type": "unary", "client_api_version": "other"}
    )
    assert other == 10 * CLIENT_VERSIONS_MAX - CLIENT_VERSIONS_MAX + 2


def test_handling_times_are_for_the_extensive_level():
    basic, extensive = Metrics(), Metrics(MetricsLevel.EXTENSIVE)
    for metrics in (basic, extensive):
        method(metrics).call_ended(Code.OK, 0.2)
    assert b"grpc_server_handling_seconds" not in basic.render()
    assert b'grpc_server_handling_seconds_bucket{grpc_method="Range",' in extensive.render()


@pytest.mark.long
async def test_the_sampler_sees_a_blocked_loop_and_a_collection():
    metrics = Metrics()
    sampler = Sampler(metrics.runtime, asyncio.get_running_loop())
    sampler.start()
    try:
        await asyncio.sleep(0)
        time.sleep(SAMPLE_INTERVAL_SECONDS + 0.1)  # noqa: ASYNC251 - to be late is the point
        gc.collect()
        await asyncio.sleep(0.05)
    finally:
        sampler.stop()
    get = metrics.registry.get_sample_value
    seen = get("kvshim_loop_lag_seconds_count") or 0
    assert seen >= 1
    assert (get("kvshim_loop_lag_seconds_sum") or 0) >= 0.1
    assert (get("kvshim_gc_pause_seconds_count") or 0) >= 1
    await asyncio.sleep(SAMPLE_INTERVAL_SECONDS * 1.5)
    assert get("kvshim_loop_lag_seconds_count") == seen, "stopped"


@pytest.mark.long
async def test_the_sampler_samples_a_busy_process_often_and_weighs_long_stalls(
    monkeypatch: pytest.MonkeyPatch,
):
    metrics = Metrics()
    sampler = Sampler(metrics.runtime, asyncio.get_running_loop())
    get = metrics.registry.get_sample_value
    monkeypatch.setattr("kvshim.metrics.runtime.time.process_time", lambda: 0.0)
    began = time.monotonic()
    sampler.start()
    try:
        await asyncio.sleep(SAMPLE_INTERVAL_SECONDS * 2.2)
        intervals = (time.monotonic() - began) / SAMPLE_INTERVAL_SECONDS
        at_rest = get("kvshim_loop_lag_seconds_count") or 0
        monkeypatch.setattr("kvshim.metrics.runtime.time.process_time", time.monotonic)
        await asyncio.sleep(SAMPLE_INTERVAL_SECONDS * 3)
        working = (get("kvshim_loop_lag_seconds_count") or 0) - at_rest
        time.sleep(10 * BUSY_INTERVAL_SECONDS)  # noqa: ASYNC251 - to be late is the point
        await asyncio.sleep(BUSY_INTERVAL_SECONDS / 10)
    finally:
        sampler.stop()
    assert 1 <= at_rest <= intervals + 1
    assert working > 5
    assert (get("kvshim_loop_lag_seconds_count") or 0) >= at_rest + working + 8


def test_process_metrics_are_those_of_this_process():
    families = Metrics().library.collect()
    get = {sample.name: sample.value for family in families for sample in family.samples}.get
    assert (get("process_resident_memory_bytes") or 0) > 1_000_000
    assert 0 < (get("os_fd_used") or 0) <= (get("os_fd_limit") or 0)
