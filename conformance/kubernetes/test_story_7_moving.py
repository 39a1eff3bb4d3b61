"""A cluster's data moves from etcd to kvshim and back, as docs/migrating.md describes.

The API server is stopped, its datastore replaced, and it finds every object unchanged. This runs
on kvshim only, since both programs take part.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import pytest

from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiClient, ApiError, Object, WatchRecorder
from conformance.kubernetes.conftest import keep_logs
from conformance.kubernetes.objects import (
    WIDGET_GROUP,
    config_map,
    config_maps,
    deployment,
    event,
    namespace_object,
    namespaced,
    secret,
    widget,
    widget_definition,
)
from conformance.snapshots.files import restored, save, status
from conformance.snapshots.importing import run_import
from tests.support.databases import NO_POSTGRES, new_database, shared
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.postgres import find_programs
from tests.support.waiting import WaitTimeout, wait_until

NAMESPACE = "moved"
SKIPPED = 1_000_000_000
SECONDS_MAX = 60.0
BY_THE_SERVER_ITSELF = ("leases", "events", "endpoints", "endpointslices")
"""What the API server writes whenever it runs."""

ITS_CA = "kube-system/extension-apiserver-authentication"
"""A ConfigMap of the certificates that the API server was started with, new each time."""

Objects = dict[tuple[str, str], Object]
"""The objects by path of the list, namespace and name."""


@pytest.mark.timeout(300)  # it starts three API servers
def test_apiserver_moves_from_etcd_to_kvshim_and_back(tmp_path: Path) -> None:
    etcd = Datastore(Kind.ETCD, tmp_path / "1-etcd")
    with etcd, running_apiserver(etcd) as api:
        make_objects(api)
        had = all_objects(api)
        old = revision(api)
    assert len(had) > 100  # among them what the API server makes for itself
    kvshim = Datastore(Kind.KVSHIM, tmp_path / "2-kvshim")
    with etcd:
        snapshot = save(etcd, tmp_path / "etcd.db")
    run_import("--strict", snapshot, f"--data-dir={kvshim.data_dir}")
    with kvshim, running_apiserver(kvshim) as api:
        has = wait_for_objects(api, had)
        assert has == had
        assert revision(api) > old + SKIPPED
        check_old_watch_is_refused(api, old)
        write(api, "by-kvshim")
        had = all_objects(api)
        old = revision(api)
        snapshot = save(kvshim, tmp_path / "kvshim.db")
    assert status(snapshot)["version"]
    raised = (f"--bump-revision={SKIPPED}", "--mark-compacted")
    back = restored(snapshot, tmp_path / "3-etcd", raised)
    with back, running_apiserver(back) as api:
        has = wait_for_objects(api, had)
        assert has == had
        check_old_watch_is_refused(api, old)
        write(api, "by-etcd")
        assert {"by-kvshim", "by-etcd"} <= {name for _, name in map(short_name, all_objects(api))}


@pytest.mark.skipif(not Kind.KINE.binary.exists(), reason="needs build/kine")
@pytest.mark.nightly(part="conformance")
@pytest.mark.parametrize("running", [True, False], ids=["from its endpoint", "from its file"])
def test_apiserver_moves_from_kine_to_kvshim(tmp_path: Path, *, running: bool) -> None:
    kine = Datastore(Kind.KINE, tmp_path / "1-kine")
    kvshim = Datastore(Kind.KVSHIM, tmp_path / "2-kvshim")
    source = f"--from-endpoint={kine.client_url}" if running else kine.data_dir / "kine.db"
    arguments = ("--strict", source, f"--data-dir={kvshim.data_dir}")
    with kine:
        with running_apiserver(kine) as api:
            make_objects(api)
            assert says(run_import(*arguments, code=1), wording("import.source_changed"))
            had = all_objects(api)
            old = revision(api)
        if running:
            run_import(*arguments)
    if not running:
        run_import(*arguments)
    with kvshim, running_apiserver(kvshim) as api:
        assert wait_for_objects(api, had) == had
        assert revision(api) > old + SKIPPED
        write(api, "by-kvshim")


@pytest.mark.nightly(part="conformance")
@pytest.mark.skipif(not Kind.KINE.binary.exists(), reason="needs build/kine")
@pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)
@pytest.mark.timeout(400)
def test_apiserver_moves_from_kine_on_postgresql_to_front_ends_and_back(tmp_path: Path) -> None:
    """The front ends use kine's database. `-s` shows the pause."""
    url = new_database()
    kine = Datastore(Kind.KINE, tmp_path / "kine", ["--compact-min-retain=10"], database=url)
    first, second = (Datastore(Kind.KVSHIM, tmp_path / name, database=url) for name in "ab")
    endpoint = url.replace("postgresql://postgres@", "postgres://postgres:word@")
    environ = {"K3S_DATASTORE_ENDPOINT": f"{endpoint}?sslmode=disable"}
    arguments = "--from-url-env=K3S_DATASTORE_ENDPOINT", f"--data-dir={first.data_dir}"
    events = namespaced(NAMESPACE, "events")

    def sql(statement: str) -> str:
        return shared().sql(statement, database=url.rpartition("/")[2])

    with kine, running_apiserver(kine, "--event-ttl=1h") as api:
        make_objects(api)
        make_custom_object(api)
        made_events = [api.create(events, event(NAMESPACE, f"e{n}", "text")) for n in range(5)]
        assert says(run_import(*arguments, environ=environ, code=1), wording("import.kine_writes"))
        history = "select count(*) from kine where name like '%/moved/m0'"
        wait_until(lambda: sql(history) == "1", SECONDS_MAX, "kine has not compacted")
        write(api, "after-compaction")
        api.delete(f"{config_maps(NAMESPACE)}/m2")
        had, old = all_objects(api), revision(api)
        times = {"": time.monotonic()}
    times["stop"] = time.monotonic()

    run_import(*arguments, environ=environ)
    times["import"] = time.monotonic()
    with ExitStack() as stack:
        stack.enter_context(first)
        stack.enter_context(second)
        times["front ends"] = time.monotonic()
        both = f"--etcd-servers={first.client_url},{second.client_url}"
        api = stack.enter_context(running_apiserver(first, both))
        times["API server"] = time.monotonic()
        print(
            len(had), "objects;", *(f"{b} {times[b] - times[a]:.1f} s," for a, b in pairwise(times))
        )

        assert wait_for_objects(api, had) == had
        assert {name for name in all_objects(api) if name not in had} == set()
        assert [api.get(f"{events}/e{n}") for n in range(5)] == made_events
        with closing(EtcdClient(second.target)) as etcd:
            (stored,) = etcd.range(f"/registry/events/{NAMESPACE}/e0".encode()).kvs
            assert 3000 < etcd.time_to_live(stored.lease).TTL <= 3660
            assert etcd.list_prefix(b"compact_rev_key_").count == 0
        check_old_watch_is_refused(api, old)
        listed = {"resourceVersion": str(revision(api))}
        write(api, "by-kvshim")
        with WatchRecorder(api, config_maps(NAMESPACE), listed) as watch:
            watch.wait_for(lambda seen: len(seen) == 2, SECONDS_MAX)
            assert [each.kind for each in watch.events] == ["ADDED", "MODIFIED"]
        api.close()

    with kine, running_apiserver(kine) as api:
        assert wait_for_objects(api, had) == had
        write(api, "by-kvshim")  # the name is free: kine has nothing of what came after the import


@contextmanager
def running_apiserver(datastore: Datastore, *flags: str) -> Iterator[ApiClient]:
    """An API server on a datastore that runs already, and a client of it."""
    apiserver = ApiServer(datastore, datastore.directory, flags)
    try:
        apiserver.start()
        with apiserver.client() as api:
            yield api
        assert apiserver.metric_sum("apiserver_storage_decode_errors_total") == 0
    finally:
        apiserver.stop()
        keep_logs(datastore.directory)


def make_objects(api: ApiClient) -> None:
    api.create("/api/v1/namespaces", namespace_object(NAMESPACE))
    for number in range(30):
        api.create(config_maps(NAMESPACE), config_map(f"m{number}", {"n": str(number)}))
    for number in range(0, 30, 3):
        path = f"{config_maps(NAMESPACE)}/m{number}"
        api.replace(path, {**api.get(path), "data": {"n": "changed"}})
    for number in range(1, 30, 3):
        api.delete(f"{config_maps(NAMESPACE)}/m{number}")
    api.create(namespaced(NAMESPACE, "secrets"), secret("hidden", "value"))
    api.create(namespaced(NAMESPACE, "deployments", "apps/v1"), deployment("app", 3))


def make_custom_object(api: ApiClient) -> None:
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", widget_definition())
    path = namespaced(NAMESPACE, "widgets", f"{WIDGET_GROUP}/v1")
    wait_until(lambda: api.create(path, widget("w", 3)), SECONDS_MAX, ignoring=(ApiError,))


def write(api: ApiClient, name: str) -> None:
    """Create an object, and change an old one from the version known before the move."""
    path = config_maps(NAMESPACE)
    old = api.get(f"{path}/m0")
    made = api.create(path, config_map(name))
    changed = api.replace(f"{path}/m0", {**old, "data": {"n": name}})
    assert int(changed["metadata"]["resourceVersion"]) > int(made["metadata"]["resourceVersion"])
    assert api.get(f"{path}/m0")["metadata"]["uid"] == old["metadata"]["uid"]


def revision(api: ApiClient) -> int:
    return int(api.get(config_maps(NAMESPACE))["metadata"]["resourceVersion"])


def check_old_watch_is_refused(api: ApiClient, old: int) -> None:
    """A watch from a revision before the move is told to list anew."""
    with WatchRecorder(api, config_maps(NAMESPACE), {"resourceVersion": str(old)}) as watch:
        watch.wait_for(bool, SECONDS_MAX)
        assert watch.events[0].kind == "ERROR"
        assert watch.events[0].object["code"] == 410
    api.close()


def wait_for_objects(api: ApiClient, had: Objects) -> Objects:
    """The objects that were there; a server that has just started may still be reading them."""
    has: Objects = {}

    def equal() -> bool:
        nonlocal has
        try:
            has = {name: found for name, found in all_objects(api).items() if name in had}
        except ApiError as failure:
            if failure.code != 429:
                raise
            return False
        return has == had

    with suppress(WaitTimeout):  # the caller shows the difference
        wait_until(equal, 20.0)
    return has


def all_objects(api: ApiClient) -> Objects:
    """Every object that can be listed, with its resourceVersion."""
    groups = [
        version["groupVersion"]
        for group in api.get("/apis")["groups"]
        for version in group["versions"]
    ]
    found: Objects = {}
    for root in ("/api/v1", *(f"/apis/{group}" for group in groups)):
        for resource in api.get(root)["resources"]:
            name = resource["name"]
            if "list" not in resource["verbs"] or name in BY_THE_SERVER_ITSELF:
                continue
            for item in api.get(f"{root}/{name}")["items"]:
                metadata = item["metadata"]
                place = f"{metadata.get('namespace', '')}/{metadata['name']}"
                if place != ITS_CA:
                    found[f"{root}/{name}", place] = item
    return found


def short_name(key: tuple[str, str]) -> tuple[str, str]:
    return key[0], key[1].rpartition("/")[2]
