"""Runs a kube-apiserver's load on a small store: rates, lists and watches, with and without TLS."""

from bench.load import WRITES, Phase, cpu_us
from bench.trial import SHORT_ROUNDS, Figures, Measurement, Outcome, Trial
from tests.support.datastore import Kind

LISTS = ("list", "paged", "stream")
"""The last phase is RangeStream, which kine does not support."""


def rates(phases: dict[str, Phase], prefix: str, *names: str) -> Figures:
    """Return the operations per second of each of these phases."""
    return {f"{prefix}{name}_per_second": phases[name]["per_second"] for name in names}


def load(trial: Trial) -> Outcome:
    """Create, update, list by every method, and delete."""
    with trial.server() as server:
        lists = LISTS[:-1] if trial.kind is Kind.KINE else LISTS
        names = ("create", "update", "get", *lists, "delete")
        phases = trial.load(server, trial.scale.objects, *names)
        used = trial.usage(server)
    figures = {
        **rates(phases, "", *WRITES),
        **{f"{name}_p99_ms": phases[name]["p99_ms"] for name in WRITES},
        **{f"{name}_ms": phases[name]["p50_ms"] for name in lists},
        "put_cpu_us": cpu_us(phases, "create", "update"),
        "rss_mib": used.rss_mib,
        "rss_peak_mib": used.rss_peak_mib,
    }
    return Outcome(figures, {"phases": phases})


def tls(trial: Trial) -> Outcome:
    """Measure writes and gets of clients that present a certificate."""
    with trial.secure_server() as server:
        phases = trial.load(server, trial.scale.objects, "create", "update", "get", "delete")
    figures = rates(phases, "tls_", "create", "update", "get", "delete")
    figures["tls_put_cpu_us"] = cpu_us(phases, "create", "update")
    return Outcome(figures, {"phases": phases})


def get(trial: Trial) -> Outcome:
    """Run linearizable gets of single keys, for long enough to measure CPU time accurately."""
    with trial.server() as server:
        flags = {"get_passes": trial.scale.get_passes}
        phases = trial.load(server, trial.scale.objects, "fill", "get", **flags)
    figures = rates(phases, "", "get")
    figures |= {"get_cpu_us": cpu_us(phases, "get"), "get_p99_ms": phases["get"]["p99_ms"]}
    return Outcome(figures, {"phases": phases})


def watch(trial: Trial) -> Outcome:
    """Measure put and watch latency, with many watchers and updates at a fixed rate."""
    with trial.server() as server:
        phases = trial.load(server, trial.scale.objects, "create", "watch")
    found = phases["watch"]
    figures = {
        "watch_p50_ms": found["event_p50_ms"],
        "watch_p99_ms": found["event_p99_ms"],
        "put_p50_ms": found["p50_ms"],
        "put_p99_ms": found["p99_ms"],
        "put_p999_ms": found["p999_ms"],
    }
    return Outcome(figures, {"phases": phases})


def late(trial: Trial) -> Outcome:
    """Time watchers that start 500 to 1,000 events back, 3 s after the writes and 10 s later.

    By then kvshim no longer has the events in memory.
    """
    objects = trial.scale.objects
    with trial.server() as server:
        soon = trial.load(server, objects, "fill", "update", "late", watchers=25)["late"]
        later = trial.load(server, objects, "late", watchers=25, late_pause="10s")["late"]
    figures = {"late_watch_ms": soon["p50_ms"], "later_watch_ms": later["p50_ms"]}
    return Outcome(figures, {"phases": {"soon": soon, "later": later}})


EVERY = (Kind.ETCD, Kind.KVSHIM, Kind.KINE)
LOAD = Measurement("load", "create, update, list, delete", load, rounds=SHORT_ROUNDS, servers=EVERY)
TLS = Measurement("tls", "the same with TLS and client certificates", tls, rounds=SHORT_ROUNDS)
GET = Measurement("get", "gets of single keys", get, rounds=SHORT_ROUNDS, servers=EVERY)
WATCH = Measurement("watch", "watches and puts at a fixed rate", watch, servers=EVERY)
LATE = Measurement("late", "watchers that start in the past", late)
