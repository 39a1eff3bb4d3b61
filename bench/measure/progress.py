"""Counts the progress notifications under a real control plane, beside the CPU time of the run.

bench/README.md describes the method.
"""

from collections.abc import Sequence
from pathlib import Path

from bench import usage
from bench.footprint.control_plane import control_plane
from bench.footprint.stores import running
from bench.measure.kubernetes import Stopwatch
from bench.measure.waits import api_server_program
from bench.scale import Scale
from bench.trial import Contender, Figures, Measurement, Outcome, SideBySide
from conformance.kubernetes import controllers
from tests.support.datastore import Kind


def progress(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Create pods on one member and on three, with one datastore at a time."""
    controllers.programs()
    return [
        Outcome(
            _figures(scale, each, 1, directory / f"{each.name}-1")
            | _figures(scale, each, 3, directory / f"{each.name}-3")
        )
        for each in contenders
    ]


def _figures(scale: Scale, contender: Contender, members: int, home: Path) -> Figures:
    program = api_server_program()
    with (
        running(contender, members, home) as store,
        control_plane(store, home, scale.progress_nodes, api_server=program) as plane,
    ):
        plane.wait_ready()
        api_server_seconds = usage.cpu_seconds(plane.apiserver.pid)
        watch = Stopwatch(store)
        plane.make_pods(scale.progress_pods, scale.kube_pod_rate)
        load = watch.stop()
        api_server_seconds = usage.cpu_seconds(plane.apiserver.pid) - api_server_seconds
        plane.require_running_pods(scale.progress_pods)
    return {
        f"progress{members}_responses": load.requests["responses without events"],
        f"progress{members}_store_seconds": load.last.cpu_seconds_since(load.first),
        f"progress{members}_api_server_seconds": api_server_seconds,
    }


PROGRESS = Measurement(
    "progress",
    "the price of early progress",
    SideBySide(progress),
    servers=(Kind.KVSHIM,),
    usual=False,
)
