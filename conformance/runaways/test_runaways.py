"""Only the runaway is stopped, the operator is told who it is, and the printed advice cures it."""

import shutil
import time
from pathlib import Path

import pytest

from conformance.kubernetes import controllers
from conformance.kubernetes.client import ApiError
from conformance.runaways import advice
from conformance.runaways.plane import SECONDS_MAX, Plane, Renewals, control_plane
from conformance.runaways.runaways import (
    BYSTANDER,
    NAME_PREFIX,
    NAMESPACE,
    NO_SPACE,
    RUNAWAYS,
    WRITER,
    Events,
    Pods,
    Reports,
    Rewrites,
    Runaway,
)
from kvshim.admin.status import Cause
from kvshim.logs import LogEvent
from tests.support.receiver import Receiver
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster

pytestmark = pytest.mark.skipif(not shutil.which("micromamba"), reason="needs micromamba")

OBJECT_BYTES = 200_000
PAUSE_SECONDS = 0.3
BEYOND_SECONDS = 120


def named(plane: Plane, runaway: Runaway) -> Cause:
    cause = advice.wait_named(plane, WRITER)
    print(f"{cause.text}\n  -> {cause.advice}")
    assert runaway.resource in cause.text
    assert NAMESPACE in cause.text
    return cause


def cure(plane: Plane, runaway: Runaway, cause: Cause, seconds: float = 3 * SECONDS_MAX) -> None:
    """The runaway has been stopped, as the advice says."""
    began = time.monotonic()
    rounds = advice.cure(plane, runaway, cause, seconds)
    print(f"cured in {rounds} rounds, {time.monotonic() - began:.0f} s")
    left = [item["metadata"]["name"] for item in plane.get(runaway.path)["items"]]
    assert BYSTANDER in left
    kept = runaway.names if isinstance(runaway, Rewrites) else []
    assert [name for name in left if name.startswith(NAME_PREFIX)] == kept


def require_unharmed(plane: Plane, renewals: Renewals) -> None:
    assert not plane.exited()
    assert not [error for error in renewals.errors if NO_SPACE in error]
    assert not [m.name for m in plane.cluster.members if LogEvent.ALARM_RAISED in m.log.read_text()]


def endure(plane: Plane, runaway: Runaway, renewals: Renewals) -> None:
    """Two minutes beyond the quota, restarts, and a rollout."""
    is_sole = len(plane.cluster.members) == 1
    time.sleep(BEYOND_SECONDS / 2)
    if not is_sole:
        plane.restart_leader()
    time.sleep(BEYOND_SECONDS / 2)
    print(f"{renewals.longest_gap():.1f} s without a Lease")
    require_unharmed(plane, renewals)
    plane.stop()
    if is_sole:  # as in a reboot: nothing could renew a lease meanwhile
        plane.restart_leader()
    plane.start()
    if not isinstance(runaway, Pods):
        plane.roll_out("meanwhile")


def require_recovery(plane: Plane, runaway: Runaway, renewals: Renewals) -> None:
    def create() -> object:
        with plane.apiserver.client() as api:
            return runaway.create_other(api, "afterwards")

    wait_until(create, SECONDS_MAX, lambda: advice.space_causes(plane), ignoring=ApiError, every=1)
    plane.roll_out("afterwards")
    require_unharmed(plane, renewals)


@pytest.mark.timeout(600)
def test_full_store_rolls_out_a_deployment_and_is_cured_by_its_advice(tmp_path: Path) -> None:
    runaway, cluster = Reports(OBJECT_BYTES), Cluster(1, tmp_path, "--quota-backend-bytes=6MiB")
    with control_plane(cluster, controllers.PATIENT) as plane, plane.renewing() as renewals:
        plane.fill(runaway)
        plane.roll_out("meanwhile")
        cure(plane, runaway, named(plane, runaway))
        require_unharmed(plane, renewals)


@pytest.mark.nightly(part="runaways")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", RUNAWAYS)
def test_runaway_is_cured_from_the_middle_of_the_reserve(
    tmp_path: Path, kind: type[Runaway]
) -> None:
    runaway, cluster = kind(OBJECT_BYTES), Cluster(1, tmp_path, "--quota-backend-bytes=6MiB")
    with control_plane(cluster, controllers.PATIENT) as plane, plane.renewing() as renewals:
        plane.fill(runaway)
        with plane.running(runaway, 0.01):
            wait_until(lambda: runaway.is_held, SECONDS_MAX)
        cure(plane, runaway, named(plane, runaway))
        require_recovery(plane, runaway, renewals)


@pytest.mark.nightly(part="runaways")
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize("kind", RUNAWAYS)
def test_runaway_harms_only_itself(tmp_path: Path, kind: type[Runaway], members: int) -> None:
    runaway = kind(OBJECT_BYTES)
    with Receiver(tmp_path) as receiver:
        cluster = Cluster(members, tmp_path, "--quota-backend-bytes=16MiB", *receiver.flags("30s"))
        with control_plane(cluster) as plane, plane.renewing() as renewals:
            plane.fill(runaway)
            with plane.running(runaway, PAUSE_SECONDS):
                endure(plane, runaway, renewals)
                assert runaway.resource in receiver.wait("problem", WRITER).body
            with plane.running(runaway, 0.01):
                runaway.is_held = False
                wait_until(lambda: runaway.is_held, SECONDS_MAX)
                cause = named(plane, runaway)
            cure(plane, runaway, cause)
            require_recovery(plane, runaway, renewals)
    print(*(message.title for message in receiver.messages), sep="\n")


@pytest.mark.nightly(part="runaways")
@pytest.mark.timeout(7200)
def test_runaway_at_the_default_quota(tmp_path: Path) -> None:
    """Events, since Kubernetes would hold several copies of any other resource in memory."""
    runaway = Events(OBJECT_BYTES)
    with control_plane(Cluster(1, tmp_path)) as plane, plane.renewing() as renewals:
        plane.fill(runaway, 3000)
        with plane.running(runaway, PAUSE_SECONDS):
            endure(plane, runaway, renewals)
            cause = named(plane, runaway)
        cure(plane, runaway, cause, 3000)
        require_recovery(plane, runaway, renewals)
