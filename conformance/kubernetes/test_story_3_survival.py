"""Chapter three: the datastore is killed under load and comes back without losing a write."""

import time
from collections.abc import Callable

import pytest

from conformance.kubernetes.client import ApiClient, ApiError, WatchRecorder
from conformance.kubernetes.conftest import Cluster
from conformance.kubernetes.load import WRITERS, Load
from conformance.kubernetes.objects import config_map, config_maps
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci

CRASHES = 3
ACKS_BEFORE_CRASH = 40
DOWN_SECONDS = 1.0
RECOVERED_SECONDS_MAX = 30.0


def test_kill_under_load_loses_no_acknowledged_write(
    cluster: Cluster, api: ApiClient, make_namespace: Callable[[str], str]
) -> None:
    path = config_maps(make_namespace("crashed"))
    load = Load(cluster.apiserver, path)
    apiserver_pid = cluster.apiserver.pid
    start: dict[str, object] = {"resourceVersion": api.get(path)["metadata"]["resourceVersion"]}
    with WatchRecorder(cluster.apiserver.client(), path, start) as watch:
        with load.running():
            for crash in range(CRASHES):
                load.wait_for_more(ACKS_BEFORE_CRASH, RECOVERED_SECONDS_MAX)
                cluster.datastore.kill()
                time.sleep(DOWN_SECONDS)
                back_seconds = cluster.datastore.start()
                serving_from = time.monotonic()
                load.wait_for_more(WRITERS, RECOVERED_SECONDS_MAX)
                writing_seconds = time.monotonic() - serving_from
                print(
                    f"crash {crash}: datastore back in {back_seconds:.1f} s, "
                    f"writes acknowledged {writing_seconds:.1f} s later"
                )
        cluster.apiserver.wait_ready(RECOVERED_SECONDS_MAX)
        stored = {
            item["metadata"]["name"]: int(item["metadata"]["resourceVersion"])
            for item in api.get(path)["items"]
        }
        watch.wait_for(lambda seen: len(seen) >= len(stored), RECOVERED_SECONDS_MAX)

    print(f"{len(load.acknowledged)} acknowledged, {len(load.failures)} failed")
    assert load.acknowledged.items() <= stored.items()
    assert len(set(stored.values())) == len(stored)
    assert keys_below(cluster, "/registry/configmaps/crashed/") == set(stored)
    # The watch that was opened before the first crash has seen every write once, in order.
    assert {found.name: found.resource_version for found in watch.events} == stored
    versions = [found.resource_version for found in watch.events]
    assert versions == sorted(set(versions))
    assert cluster.apiserver.pid == apiserver_pid
    assert cluster.apiserver.running


def test_clean_restart_keeps_the_revision(cluster: Cluster, api: ApiClient) -> None:
    path = config_maps("crashed")
    before = cluster.datastore.revision()

    print(f"clean stop in {cluster.datastore.stop():.1f} s")
    cluster.datastore.start()
    cluster.apiserver.wait_ready(RECOVERED_SECONDS_MAX)

    assert cluster.datastore.revision() >= before
    wait_until(lambda: try_create(api, path, "after-restart"), RECOVERED_SECONDS_MAX)
    assert "after-restart" in cluster.kubectl.names("configmaps", "-n", "crashed")


def test_apiserver_is_healthy_after_kills_and_restarts(cluster: Cluster) -> None:
    log = cluster.apiserver.log.read_text()

    assert cluster.apiserver.running
    assert cluster.apiserver.metric_sum("apiserver_storage_decode_errors_total") == 0
    # The cache of the written kind continued without a new list.
    metric = "apiserver_watch_cache_initializations_total"
    assert cluster.apiserver.metric_sum(metric, resource="configmaps") == 1
    for alarm in ("panic", "prev_kv", "data race", "goroutine 1 ["):
        assert alarm not in log.lower()


def try_create(api: ApiClient, path: str, name: str) -> bool:
    """Try one create. The first ones after a restart may use a dead connection."""
    try:
        api.create(path, config_map(name))
    except (ApiError, OSError) as failure:
        return isinstance(failure, ApiError) and failure.reason == "AlreadyExists"
    return True


def keys_below(cluster: Cluster, prefix: str) -> set[str]:
    """The names under a prefix in the datastore."""
    shown = cluster.datastore.etcdctl("get", "--prefix", "--keys-only", prefix).stdout
    return {line.removeprefix(prefix) for line in shown.split()}
