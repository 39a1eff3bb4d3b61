"""`python -m bench.bad_parts`: how long one half-dead part pauses Kubernetes' writes.

A real API server and controller manager use one healthy member of three, as on a kubeadm node. A
client updates a Lease again and again while the leader's disk worsens, or the backup share hangs.
Saves its table for `bench.publish`.
"""

import argparse
import itertools
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from bench import report
from bench.slow_disks import sync_delay
from conformance import build
from conformance.kubernetes import controllers
from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.client import ApiError
from tests.support.datastore import Kind
from tests.support.hung_share import Share
from tests.support.process import Server, ServerError, serving
from tests.support.waiting import repeating, wait_until
from tests.system.cluster.cluster import Cluster

WORSENING: Final = ((800, 6), (2_000, 8), (5_000, 40))
"""Milliseconds that each sync takes, and for how many seconds."""
HANG_SECONDS: Final = 60
PACE_SECONDS: Final = 0.05
START_SECONDS_MAX: Final = 180.0
LEASES: Final = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
DEFAULT_DEADLINES: Final = (
    "--leader-elect-lease-duration=15s",
    "--leader-elect-renew-deadline=10s",
)
HEAD: Final = (
    "| bad part | program | longest pause, s | updates | controller manager |\n"
    "| --- | --- | ---: | ---: | --- |"
)


@contextmanager
def control_plane(cluster: Cluster) -> Iterator[tuple[ApiServer, Server]]:
    """An API server on a follower, and a controller manager that holds its lease."""
    apiserver = ApiServer(
        Endpoints(cluster.followers()[0].client_url),
        cluster.directory / "kubernetes",
        program=controllers.programs() / "kube-apiserver",
    )
    with ExitStack() as stack:
        stack.callback(apiserver.kill)
        apiserver.start(START_SECONDS_MAX)
        manager, _ = stack.enter_context(controllers.controllers(apiserver, DEFAULT_DEADLINES))
        with apiserver.client() as api:
            account = "/api/v1/namespaces/default/serviceaccounts/default"
            wait_until(lambda: api.get(account), START_SECONDS_MAX, ignoring=ApiError, every=0.5)
        yield apiserver, manager


def measure(cluster: Cluster, fault: Callable[[], None]) -> str:
    """Return the cells of a row, for the time that `fault` runs."""
    cluster.start()
    answered: list[float] = []
    with control_plane(cluster) as (apiserver, manager), apiserver.client() as api:

        def update() -> None:
            change = {"spec": {"holderIdentity": str(time.monotonic())}}
            with suppress(ApiError, OSError):
                api.patch(f"{LEASES}/probe", change, "application/merge-patch+json")
                answered.append(time.monotonic())

        api.create(LEASES, {"metadata": {"name": "probe"}})
        began = time.monotonic()
        with repeating(update, PACE_SECONDS):
            fault()
            times = [began, *answered, time.monotonic()]
        pause = max(after - before for before, after in itertools.pairwise(times))
        fate = "keeps its lease" if manager.running else "exits"
    return f"{cluster.kind.value} | {pause:.1f} | {len(times) - 2} | {fate}"


def worsening_disk(kind: Kind) -> str:
    with tempfile.TemporaryDirectory() as folder, Cluster(3, Path(folder), kind=kind) as cluster:

        def worsen() -> None:
            leader = cluster.wait_leader()
            for sync_ms, seconds in WORSENING:
                command = ["strace", "-fqq", f"-p{leader.pid}", *sync_delay(sync_ms)]
                with serving(command, cluster.directory / "strace.log") as strace:
                    time.sleep(seconds)
                    strace.require_running()

        return f"| the leader's disk worsens | {measure(cluster, worsen)} |"


def hung_share() -> str:
    with tempfile.TemporaryDirectory() as folder, Share(Path(folder)) as share:
        flags = f"--backup-to={share.path}", "--backup-copy-interval=20s"

        def hang() -> None:
            share.hang()
            try:
                time.sleep(HANG_SECONDS)
            finally:
                share.resume()

        with Cluster(3, Path(folder), *flags) as cluster:
            return f"| the backup share hangs | {measure(cluster, hang)} |"


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.bad_parts", description=__doc__)
    parser.parse_args(arguments)
    if os.geteuid() != 0 or not all(map(shutil.which, ("strace", "bindfs", "micromamba"))):
        print(
            "bench.bad_parts: run it as root, with strace, bindfs and micromamba", file=sys.stderr
        )
        return 1
    build.build(build.TARGETS["etcd"])
    try:
        rows = [worsening_disk(Kind.ETCD), worsening_disk(Kind.KVSHIM), hung_share()]
    except ServerError as failure:
        print(f"bench.bad_parts: {failure}", file=sys.stderr)
        return 1
    table = "\n".join([HEAD, *rows, ""])
    print(table)
    report.save_table("bad-parts", table)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
