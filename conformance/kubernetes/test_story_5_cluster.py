"""An API server on three members of which one after the other is killed, stopped or paused.

Meanwhile writers, the holder of a Lease and informers work. The test checks what users of a cluster
rely on: no acknowledged write is lost, every informer's cache equals a fresh list, and nobody,
including the API server's own caches, had to list again while a majority lived.
"""

import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from http import HTTPStatus

import pytest

from conformance.kubernetes.apiserver import (
    EVENT_TTL_SECONDS,
    FREQUENT_PROGRESS,
    ApiServer,
    Endpoints,
)
from conformance.kubernetes.client import ApiError, Object
from conformance.kubernetes.conftest import keep_logs
from conformance.kubernetes.informer import Informer
from conformance.kubernetes.kubectl import Kubectl
from conformance.kubernetes.objects import (
    config_map,
    config_maps,
    event,
    lease,
    namespace_object,
    namespaced,
)
from tests.support.datastore import Kind
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member

NAMESPACE = "hurt"
PATH = config_maps(NAMESPACE)
LEASES = namespaced(NAMESPACE, "leases", "coordination.k8s.io/v1")
EVENTS = namespaced(NAMESPACE, "events")
EVENT_NAMES = ("first", "second")

WRITERS = 3
WRITER_PAUSE_SECONDS = 0.01
INFORMERS = 3
WRITES_BETWEEN = 60
PAUSED_SECONDS = 3.0
LEASE_SECONDS = 15.0
RENEW_SECONDS = 0.5
SECONDS_MAX = 60.0
SETUP_SECONDS_MAX = 120.0
"""Memory and processors of three nodes and an API server, when another suite runs too."""


@dataclass(slots=True)
class Ledger:
    """What was acknowledged for each name, and what was tried without an answer."""

    versions: dict[str, int | None] = field(default_factory=dict)
    """The last acknowledged resource version; None if a deletion was acknowledged."""
    open: dict[str, str] = field(default_factory=dict)
    """The verb that got no good answer; the name was not used again."""
    writes: int = 0
    failures: list[str] = field(default_factory=list)

    def problems(self, stored: dict[str, int]) -> list[str]:
        """Each difference between what is stored and what was acknowledged."""
        found = []
        for name, version in self.versions.items():
            now, tried = stored.get(name), self.open.get(name)
            if tried is None and now != version:
                found.append(f"{name}: {now} instead of {version}")
            elif tried == "delete" and now not in (version, None):
                found.append(f"{name}: {now} instead of {version}, or gone")
            elif tried == "replace" and (now is None or now < (version or 0)):
                found.append(f"{name}: {now} instead of {version} or later")
        unknown = stored.keys() - self.versions.keys() - self.open.keys()
        return found + [f"{name}: nobody wrote it" for name in sorted(unknown)]


@dataclass(slots=True)
class Story:
    """The cluster, the API server on it, and all its clients."""

    members: Cluster
    apiserver: ApiServer
    kubectl: Kubectl
    ledger: Ledger = field(default_factory=Ledger)
    informers: list[Informer] = field(default_factory=list)
    renewals: list[float] = field(default_factory=list)
    stolen: list[str] = field(default_factory=list)
    """Renewals refused because of another write; there is no other writer, so none may be."""
    events_at: float = 0.0
    stopping: threading.Event = field(default_factory=threading.Event)
    threads: list[threading.Thread] = field(default_factory=list)
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    def begin(self) -> None:
        """Start the writers and the holder of a Lease."""
        works = [self._renew_lease, *[lambda n=n: self._write(n) for n in range(WRITERS)]]
        self.threads = [threading.Thread(target=work, daemon=True) for work in works]
        for thread in self.threads:
            thread.start()

    def end(self) -> None:
        """Stop all writers."""
        self.stopping.set()
        for thread in self.threads:
            thread.join(SECONDS_MAX)
            assert not thread.is_alive()

    def wait_for_writes(self) -> None:
        """Wait for this many further writes by all writers together, and make one with kubectl."""
        goal = self.ledger.writes + WRITES_BETWEEN
        wait_until(
            lambda: self.ledger.writes >= goal, SECONDS_MAX, lambda: self.ledger.failures[-5:]
        )
        name = f"kubectl-{next(self._numbers)}"
        shown = self.kubectl.json("create", "-n", NAMESPACE, "-f", "-", stdin=config_map(name))
        self.ledger.versions[name] = int(shown["metadata"]["resourceVersion"])

    def stored(self) -> dict[str, int]:
        """List what is served. While its cache fills, the API server tells clients to retry."""
        found: dict[str, int] = {}

        def served() -> bool:
            try:
                found.update(versions_of(client.get(PATH)))
            except ApiError as refusal:
                if refusal.code != HTTPStatus.TOO_MANY_REQUESTS:
                    raise
                return False
            return True

        with self.apiserver.client() as client:
            wait_until(served, SECONDS_MAX, "the cache did not fill", every=1.0)
        return found

    def _write(self, writer: int) -> None:
        """Create and change objects, and delete every third one."""
        with self.apiserver.client() as client:
            for number in itertools.count():
                name = f"writer-{writer}-{number:06}"
                made = self._try(name, "create", lambda n=name: client.create(PATH, config_map(n)))
                if made is not None:
                    made["data"] = {"changed": "yes"}
                    at = f"{PATH}/{name}"
                    changed = self._try(name, "replace", lambda a=at, m=made: client.replace(a, m))
                    if changed is not None and number % 3 == 0:
                        self._try(name, "delete", lambda a=at: client.delete(a))
                if self.stopping.wait(WRITER_PAUSE_SECONDS):
                    return

    def _try(self, name: str, verb: str, call: Callable[[], Object]) -> Object | None:
        try:
            answer = call()
        except (ApiError, OSError) as failure:
            self.ledger.open[name] = verb
            self.ledger.failures.append(f"{verb} {name}: {failure}")
            self.stopping.wait(0.05)
            return None
        version = int(answer["metadata"]["resourceVersion"]) if verb != "delete" else None
        self.ledger.versions[name] = version
        self.ledger.writes += 1
        return answer

    def _renew_lease(self) -> None:
        """Renew one Lease as a leader election does, each time from what was last read."""
        at = f"{LEASES}/holder"
        with self.apiserver.client() as client:
            held, unsure = client.create(LEASES, lease("holder", "one")), False
            while not self.stopping.wait(RENEW_SECONDS):
                try:
                    if unsure:
                        held, unsure = client.get(at), False
                    held = client.replace(at, held)
                    self.renewals.append(time.monotonic())
                except (ApiError, OSError) as failure:
                    if isinstance(failure, ApiError) and failure.code in (404, 409) and not unsure:
                        self.stolen.append(str(failure))
                    unsure = True


def versions_of(listed: Object) -> dict[str, int]:
    return {
        item["metadata"]["name"]: int(item["metadata"]["resourceVersion"])
        for item in listed["items"]
    }


@pytest.fixture(scope="module")
def story(datastore_kind: Kind, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Story]:
    """The story with all clients running."""
    directory = tmp_path_factory.mktemp("chapter-5", numbered=False)
    with ExitStack() as stack:
        stack.callback(keep_logs, directory)
        members = stack.enter_context(
            Cluster(3, directory / "nodes", FREQUENT_PROGRESS, kind=datastore_kind)
        )
        members.start()
        urls = ",".join(member.client_url for member in members.members)
        apiserver = ApiServer(Endpoints(urls), directory)
        stack.callback(apiserver.stop)
        apiserver.start()
        made = Story(members, apiserver, Kubectl(apiserver.kubeconfig, directory))
        with apiserver.client() as client:
            client.create("/api/v1/namespaces", namespace_object(NAMESPACE))
            for name in EVENT_NAMES:
                client.create(EVENTS, event(NAMESPACE, name, "it happened"))
            made.events_at = time.monotonic()
        paths = [PATH] * INFORMERS + [EVENTS]
        made.informers = [stack.enter_context(Informer(apiserver, path)) for path in paths]
        stack.callback(made.stopping.set)
        made.begin()
        yield made


def kill(story: Story, member: Member) -> None:
    """Kill a member with SIGKILL, let the others go on, and start it again."""
    member.kill()
    story.wait_for_writes()
    story.members.restart(member)
    story.members.wait_leader(everyone=True)
    story.wait_for_writes()


@pytest.mark.timeout(SETUP_SECONDS_MAX + SECONDS_MAX * 2)
def test_rolling_restart_of_the_members_restarts_no_watch(story: Story) -> None:
    pid, filled = story.apiserver.pid, story.apiserver.cache_fills()
    story.wait_for_writes()

    kill(story, story.members.wait_leader(everyone=True))
    for follower in story.members.followers():
        kill(story, follower)

    leader = story.members.wait_leader(everyone=True)
    leader.pause()
    time.sleep(PAUSED_SECONDS)  # the trouble itself
    leader.resume()
    story.members.wait_leader(everyone=True)
    story.wait_for_writes()

    for member in list(story.members.members):  # a rolling restart
        member.stop()
        story.members.restart(member)
        story.members.wait_leader(everyone=True)
        story.wait_for_writes()

    story.apiserver.wait_ready(SECONDS_MAX)
    assert story.apiserver.pid == pid
    assert story.apiserver.cache_fills() == filled, story.apiserver.watch_errors()
    log = story.apiserver.log.read_text().lower()
    assert "too old resource version" not in log
    # Not the informer of Events: the API server has no cache of them, and resumes an idle watch of
    # them where it began, which may be compacted by then. On etcd it is told so as well.
    for informer in story.informers[:-1]:
        assert informer.relists == 0, informer.endings
    assert not story.stolen
    gaps = [after - before for before, after in itertools.pairwise(story.renewals)]
    print(
        f"{story.ledger.writes} writes acknowledged, {len(story.ledger.failures)} not; "
        f"longest gap of a Lease's renewals {max(gaps):.1f} s"
    )
    assert max(gaps) < LEASE_SECONDS, "a leader election would have been lost"


def test_apiserver_reports_a_lost_quorum_and_recovers(story: Story) -> None:
    down = story.members.followers()
    for member in down:
        member.kill()

    wait_until(lambda: "[-]etcd failed" in readyz(story), SECONDS_MAX)
    with story.apiserver.client() as client:
        for call in (
            lambda: client.create(PATH, config_map("without-majority")),
            lambda: client.get(f"{PATH}/kubectl-0"),
        ):
            with pytest.raises((ApiError, OSError)):
                call()
    writes = story.ledger.writes
    story.ledger.open["without-majority"] = "create"

    for member in down:
        story.members.restart(member)
    story.members.wait_leader(everyone=True)
    story.apiserver.wait_ready(SECONDS_MAX)
    wait_until(lambda: "[+]etcd ok" in readyz(story), SECONDS_MAX)
    story.wait_for_writes()
    assert story.ledger.writes > writes


def test_cluster_loses_no_acknowledged_write_and_watch_caches_are_right(story: Story) -> None:
    story.end()
    stored = story.stored()

    assert story.ledger.problems(stored) == []
    for informer in story.informers[:-1]:
        wait_until(
            lambda i=informer: i.cache == stored,
            SECONDS_MAX,
            lambda i=informer: (sorted(stored.items() ^ i.cache.items())[:5], i.endings),
        )
        assert informer.disorder == []
        print(
            f"an informer: {informer.events} events, {informer.watches} watches, "
            f"{informer.relists} lists made again, {dict(Counter(informer.endings))}"
        )
        # The majority was lost once: each informer lists again at most once for it.
        assert informer.relists <= 1
    revision = story.members.wait_same_revision()
    assert revision >= max(stored.values())
    log = story.apiserver.log.read_text().lower()
    assert story.apiserver.metric_sum("apiserver_storage_decode_errors_total") == 0
    for alarm in ("panic:", "prev_kv", "data race", "goroutine 1 ["):
        assert alarm not in log


def test_events_expire_after_their_ttl_and_not_earlier(story: Story) -> None:
    informer = story.informers[-1]

    def gone() -> bool:
        with story.apiserver.client() as client:
            return not client.get(EVENTS)["items"]

    # A new leader gives every lease its whole time again, as etcd's does.
    wait_until(gone, 2 * EVENT_TTL_SECONDS + SECONDS_MAX)
    for name in EVENT_NAMES:
        at = informer.removed_at.get(name)
        assert at is None or at - story.events_at >= EVENT_TTL_SECONDS - 1


def readyz(story: Story) -> str:
    """The text of the page, whether it says ready or not."""
    try:
        with story.apiserver.client() as client:
            return client.get_text("/readyz?verbose")
    except ApiError as failure:
        return str(failure)
