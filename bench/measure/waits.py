"""Times what clients of a real kube-apiserver wait for, while another resource is written.

One server runs at a time, so that none delays another. bench/README.md describes the method.
"""

import json
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.footprint import objects
from bench.footprint.control_plane import DEPLOYMENTS, SECONDS_MAX, SERVICES
from bench.footprint.stores import running
from bench.load import LoadError
from bench.scale import Scale
from bench.trial import Contender, Measurement, Outcome, SideBySide
from conformance import build
from conformance.kubernetes import controllers
from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.client import ApiClient, Object

READS_PER_SECOND = 15
READERS = 5
"""They take turns. A single client would send late after a slow response, and then wait longer."""
CONNECT_SECONDS = 0.5
WRITES_PER_SECOND = 20
LISTED_OBJECTS = 10
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"


def api_server_program() -> Path:
    """Build kube-apiserver, unless it is up to date."""
    build.build(build.TARGETS["kube-apiserver"])
    return build.binary("kube-apiserver")


def waits(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Time GETs, consistent LISTs and two runs of `kubectl apply`, on one member."""
    controllers.programs()
    return [_waits(scale, contender, directory / contender.name) for contender in contenders]


def _waits(scale: Scale, contender: Contender, home: Path) -> Outcome:
    with _api_server(scale, contender, 1, home) as apiserver, _renewing(apiserver) as revisions:
        began = time.monotonic()
        reads = _reads(scale, apiserver, revisions)
        first = _apply(apiserver, scale.applied_objects, "first", "created")
        second = _apply(apiserver, scale.applied_objects, "second", "configured")
        writes_per_second = len(revisions) / (time.monotonic() - began)
    figures = {f"waits_{name}": statistics.mean(times_ms) for name, times_ms in reads.items()}
    figures |= {"waits_apply_seconds": first, "waits_reapply_seconds": second}
    return Outcome(figures, {"reads": reads, "writes_per_second": writes_per_second})


def waits_of_three(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Time GETs and consistent LISTs of an API server that has the endpoints of three members."""
    return [_waits_of_three(scale, each, directory / each.name) for each in contenders]


def _waits_of_three(scale: Scale, contender: Contender, home: Path) -> Outcome:
    with _api_server(scale, contender, 3, home) as apiserver, _renewing(apiserver) as revisions:
        reads = _reads(scale, apiserver, revisions)
    figures = {f"waits3_{name}": statistics.mean(times_ms) for name, times_ms in reads.items()}
    return Outcome(figures, {"reads": reads})


@contextmanager
def _api_server(
    scale: Scale, contender: Contender, members: int, home: Path
) -> Iterator[ApiServer]:
    program = api_server_program()
    with running(contender, members, home) as store, ExitStack() as stack:
        apiserver = ApiServer(
            Endpoints(store.client_urls, store.tls),
            home / "kubernetes",
            ["--etcd-compaction-interval=5m", "--v=0"],
            program=program,
        )
        stack.callback(apiserver.kill)
        apiserver.start(SECONDS_MAX)
        yield apiserver


def _revision(of: Object) -> int:
    return int(of["metadata"]["resourceVersion"])


@contextmanager
def _renewing(apiserver: ApiServer) -> Iterator[Sequence[int]]:
    """Update a Lease on a thread. Yields the growing list of the acknowledged revisions."""
    stop = threading.Event()

    def renew(api: ApiClient, lease: Object) -> None:
        began = time.monotonic()
        while not stop.wait(began + len(revisions) / WRITES_PER_SECOND - time.monotonic()):
            lease = api.replace(f"{LEASES}/writer", objects.renewed(lease))
            if _revision(lease) <= revisions[-1]:
                raise LoadError(f"an update did not advance the revision {revisions[-1]}")
            revisions.append(_revision(lease))

    with apiserver.client() as api, ThreadPoolExecutor(1) as pool:
        created = api.create(LEASES, {"metadata": {"name": "writer"}, "spec": {}})
        revisions = [_revision(created)]
        renewing = pool.submit(renew, api, created)
        try:
            yield revisions
        finally:
            stop.set()
            renewing.result()


def _reads(scale: Scale, apiserver: ApiServer, revisions: Sequence[int]) -> dict[str, list[float]]:
    """Return the milliseconds of each GET and each LIST, by the end of the figure's name."""
    count = round(scale.read_seconds * READS_PER_SECOND)
    with apiserver.client() as api:
        stored = [
            api.create(CONFIG_MAPS, {"metadata": {"name": f"read-{n}"}, "data": {"a": "x" * 1024}})
            for n in range(LISTED_OBJECTS)
        ]

    def get(api: ApiClient) -> None:
        if api.get(f"{CONFIG_MAPS}/read-0") != stored[0]:
            raise LoadError("a GET did not return the stored object")

    def list_all(api: ApiClient) -> None:
        acknowledged = revisions[-1]
        listed = api.get(CONFIG_MAPS)
        if _revision(listed) < acknowledged:
            raise LoadError(f"a LIST is older than the acknowledged revision {acknowledged}")
        if _contents(listed["items"]) != _contents(stored):
            raise LoadError("a LIST did not return the stored objects")

    times = {
        "get_ms": _timed(apiserver, get, count),
        "list_ms": _timed(apiserver, list_all, count),
    }
    # A read that bypasses the watch cache does not wait, and would make any store look fast.
    cached = apiserver.metric_sum(
        "apiserver_watch_cache_consistent_read_total", resource="configmaps", fallback="false"
    )
    expected = 2 * count
    if cached < expected:
        raise LoadError(f"the watch cache served only {cached:.0f} of {expected} reads")
    return times


def _contents(config_maps: Sequence[Object]) -> list[tuple[Object, Object]]:
    """The items of a list lack `kind` and `apiVersion`."""
    return [(each["metadata"], each["data"]) for each in config_maps]


def _timed(apiserver: ApiServer, read: Callable[[ApiClient], None], count: int) -> list[float]:
    """Read at even intervals, and return the milliseconds of each read."""
    began, times_ms = time.monotonic() + CONNECT_SECONDS, [0.0] * count

    def reader(first: int) -> None:
        with apiserver.client() as api:
            api.get("/version")  # so that no read pays for the handshake
            for number in range(first, count, READERS):
                time.sleep(max(0.0, began + number / READS_PER_SECOND - time.monotonic()))
                sent = time.monotonic()
                read(api)
                times_ms[number] = 1000 * (time.monotonic() - sent)

    with ThreadPoolExecutor(READERS) as pool:
        list(pool.map(reader, range(READERS)))
    return times_ms


def _apply(apiserver: ApiServer, count: int, release: str, result: str) -> float:
    """Apply objects with the label `release`, and return the seconds. kubectl prints `result`."""
    items = []
    for name in (f"web-{number:03}" for number in range(count // 2)):
        items.append({"apiVersion": "apps/v1", "kind": "Deployment", **objects.deployment(name, 1)})
        items.append({"apiVersion": "v1", "kind": "Service", **objects.service(name)})
    for item in items:
        item["metadata"] = item["metadata"] | {"labels": {"release": release}}
    manifest = apiserver.directory / f"{release}.json"
    manifest.write_text("\n".join(map(json.dumps, items)))
    kubectl = controllers.programs() / "kubectl"
    began = time.monotonic()
    done = subprocess.run(
        [kubectl, f"--kubeconfig={apiserver.kubeconfig}", "apply", f"--filename={manifest}"],
        env={"HOME": str(apiserver.directory)},  # for its caches, and without user preferences
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )
    seconds = time.monotonic() - began
    if done.returncode or done.stdout.count(f" {result}\n") != len(items):
        raise LoadError(f"kubectl has not {result} all {len(items)} objects: {done.stderr.strip()}")
    with apiserver.client() as api:
        lists = [api.get(at, labelSelector=f"release={release}") for at in (DEPLOYMENTS, SERVICES)]
    if (found := sum(len(each["items"]) for each in lists)) != len(items):
        raise LoadError(f"only {found} of {len(items)} applied objects are stored")
    return seconds


WAITS = Measurement("waits", "reads and kubectl apply under Kubernetes", SideBySide(waits))
WAITS3 = Measurement("waits3", "the same reads with three endpoints", SideBySide(waits_of_three))
