"""The tools of `make bench`: goals, medians, results, order of servers, the page."""

import importlib.util
import json
import math
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest
from rich.console import Console

from bench import __main__ as command
from bench import figures, histogram, page, publish, report, runner, usage, versions
from bench.footprint.meter import Cost
from bench.goals import FIGURES, Better, Figure, Goal, Of, shown
from bench.load import LoadError
from bench.measure import MEASUREMENTS
from bench.measure.day import projected
from bench.measure.kubernetes import KUBE3
from bench.measure.long_load import growth
from bench.runner import Plan
from bench.scale import Scale
from bench.trial import Contender, Measurement, Outcome, SideBySide, Trial
from conformance.real_cluster import host
from tests.support.datastore import Datastore, Kind

pytestmark = pytest.mark.ci

FASTER = Figure("load", "create_per_second", "create/s", Better.HIGHER, 0, Goal(Of.RATIO, 1.3))
SMALLER = Figure("lag", "lag_p999_ms", "lag", Better.LOWER, 1, Goal(Of.VALUE, 20))


def record(server: str, measurement: str = "load", **found: float) -> figures.Record:
    return {
        "measurement": measurement,
        "server": server,
        "round": 1,
        "seconds": 2.0,
        "other_cpu_share": 0.25,
        "figures": found,
        "details": {},
    }


def run_of(what: str, date: str, records: list[figures.Record]) -> dict:
    return {
        "what": what,
        "date": date,
        "measurements": ["load", "lag"],
        "rounds": {"load": 1, "lag": 1},
        "scale": {"objects": 5000, "large_objects": 200_000, "value_bytes": 1024},
        "versions": {"etcd": "3.7.3", "kvshim": "0.1.0"},
        "machine": {"cores": 2, "memory_mib": 4096, "system": "Linux", "python": "3.11"},
        "medians": figures.medians(records),
        "records": records,
        "failures": {},
    }


def both(what: str = "all", date: str = "2026-11-20T10:00:00+00:00") -> dict:
    records = [record("etcd", create_per_second=100), record("kvshim", create_per_second=250)]
    return run_of(what, date, [*records, record("kvshim", "lag", lag_p999_ms=25.0)])


# --- the goals


def test_bench_goals_table_is_complete():
    """Each goal has one row, and each row has a measurement."""
    names = [figure.name for figure in FIGURES]
    assert len(names) == len(set(names))
    assert {figure.measurement for figure in FIGURES} == {one.name for one in MEASUREMENTS}


@pytest.mark.parametrize(
    ("figure", "value", "ratio", "margin"),
    [
        (FASTER, 260.0, 2.6, 2.0),
        (FASTER, 65.0, 0.65, 0.5),
        (FASTER, 260.0, None, None),
        (SMALLER, 10.0, None, 2.0),
        (SMALLER, 40.0, 0.1, 0.5),
        (SMALLER, 0.0, None, math.inf),
        (SMALLER, None, None, None),
    ],
)
def test_bench_margin_is_factor_to_goal(
    figure: Figure, value: float | None, ratio: float | None, margin: float | None
):
    assert figure.margin(value, ratio) == (margin if margin is None else pytest.approx(margin))


# --- medians and verdicts


def test_bench_median_ignores_a_slow_round():
    records = [record("etcd", create_per_second=speed) for speed in (100, 1, 110)]
    records += [record("kvshim", create_per_second=speed) for speed in (50, 55, 900)]

    (line,) = figures.lines(run_of("all", "", records))

    assert line.medians == {"etcd": 100, "kvshim": 55}
    assert line.ratio == pytest.approx(0.55)
    assert line.verdict == "not met"


def test_bench_table_omits_missing_figures_and_ratios():
    created, lag = figures.lines(both())

    assert (created.figure.name, created.ratio, created.verdict) == (
        "create_per_second",
        2.5,
        "met",
    )
    assert (lag.figure.name, lag.ratio, lag.verdict) == ("lag_p999_ms", None, "not met")


def test_bench_ratio_refers_to_the_named_server():
    records = [
        record("kine", "front", front_create_per_second=100.0),
        record("kvshim", "front", front_create_per_second=250.0),
    ]
    (line,) = figures.lines(run_of("front", "", records) | {"measurements": ["front"]})

    assert (line.ratio, line.figure.goal_text(), line.verdict) == (2.5, ">= 3x kine", "not met")


def test_bench_cpu_time_of_zero_has_no_ratio():
    records = [record("etcd", put_cpu_us=0.0), record("kvshim", put_cpu_us=10.0)]

    (line,) = figures.lines(run_of("all", "", records))

    assert (line.ratio, line.verdict) == (None, "")


# --- running


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(runner, "ROOT", tmp_path)
    return tmp_path


def planned(measurements: list[Measurement], rounds: int = 2) -> Plan:
    return Plan(measurements, [Kind.ETCD, Kind.KVSHIM], lambda _: rounds, Scale())


def test_bench_alternates_the_order_of_servers(root: Path):
    def ran(trial: Trial) -> Outcome:
        (trial.directory / "log").write_text("ran")
        return Outcome({"create_per_second": 1.0 if trial.kind is Kind.ETCD else 2.0})

    results = runner.measure(planned([Measurement("load", "", ran)]), lambda _: None)

    order = [(one["round"], one["server"]) for one in results.records]
    assert order == [(1, "etcd"), (1, "kvshim"), (2, "kvshim"), (2, "etcd")]
    assert results.failures == {}
    assert list((root / "build").iterdir()) == [], "directories of trials that went well stay"


def test_bench_runs_all_servers_of_a_measurement_side_by_side(root: Path):
    def together(_: Scale, contenders: Sequence[Contender], __: Path) -> list[Outcome]:
        return [Outcome({"name_length": len(each.name)}) for each in contenders]

    servers = (Kind.ETCD, Kind.KVSHIM, Kind.KINE)
    measurement = Measurement("kube1", "", SideBySide(together, with_pure=True), servers=servers)

    results = runner.measure(planned([measurement], rounds=1), lambda _: None)

    lengths = {"etcd": 4, "kvshim": 6, "kine": 4, "not compiled": 12}
    assert figures.medians(results.records) == {"name_length": lengths}


def test_bench_names_micromamba_when_it_is_missing(root: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(host, "CACHE", root / "cache")
    monkeypatch.setenv("PATH", str(root))

    results = runner.measure(planned([KUBE3], rounds=1), lambda _: None)

    assert results.records == []
    assert results.failures["kube3 on etcd, kvshim"].startswith("micromamba is not in PATH")


def test_bench_spreads_the_rounds_of_a_measurement_over_the_run():
    rounds = {"load": 3, "large": 1, "get": 2}
    measurements = [Measurement(name, "", lambda _: Outcome({})) for name in rounds]
    plan = Plan(measurements, [Kind.KVSHIM], lambda one: rounds[one.name], Scale())
    order = [f"{measurement.name} {number}" for measurement, number in runner.schedule(plan)]
    assert order == ["load 1", "get 1", "load 2", "large 1", "get 2", "load 3"]


def test_bench_names_failed_measurement_and_continues(root: Path):
    def fails(trial: Trial) -> Outcome:
        if trial.kind is Kind.KVSHIM:
            raise LoadError(f"a list lacks an object, see {root}/build/log\nand more")
        return Outcome({"create_per_second": 1.0})

    def works(_: Trial) -> Outcome:
        return Outcome({"lag_p999_ms": 1.0})

    told: list[str] = []
    ours = Measurement("lag", "", works, servers=(Kind.KVSHIM,))
    plan = planned([Measurement("load", "", fails), ours])
    results = runner.measure(plan, told.append)

    assert results.failures == {"load on kvshim": "a list lacks an object, see build/log"}
    ran = [(one["measurement"], one["server"]) for one in results.records]
    assert ran == [("load", "etcd"), ("lag", "kvshim")] * 2
    assert f"load on kvshim failed: a list lacks an object, see {root}/build/log\nand more" in told
    assert [path.name.startswith("bench-load-kvshim-") for path in (root / "build").iterdir()] == [
        True
    ]


def test_bench_command_line_selects_measurements_rounds_and_sizes():
    usual = command.plan_of(command.parse([]))
    assert "hour" not in [one.name for one in usual.measurements]
    rounds = {one.name: usual.rounds(one) for one in usual.measurements}
    assert (rounds["load"], rounds["large"], rounds["idle"]) == (9, 3, 1)

    beside_kine = command.plan_of(command.parse(["--only", "front"]))
    assert Kind.KINE in beside_kine.servers
    assert Kind.KINE not in usual.servers

    full = command.plan_of(command.parse(["--full"]))
    assert {one.name: full.rounds(one) for one in full.measurements}["idle"] == 3

    options = command.parse(["--only", "get,watch", "--rounds", "2", "--objects", "50"])
    chosen = command.plan_of(options)
    assert [one.name for one in chosen.measurements] == ["get", "watch"]
    assert [chosen.rounds(one) for one in chosen.measurements] == [2, 2]
    assert chosen.scale == Scale(objects=50)
    assert command.name_of(options) == "get-watch"


def test_bench_refuses_unknown_measurement(capsys: pytest.CaptureFixture[str]):
    with pytest.raises(SystemExit):
        command.parse(["--only", "lists"])
    assert "no measurement 'lists'; there are load, few, pure" in capsys.readouterr().err


@pytest.mark.long
def test_bench_failed_measurement_sets_the_exit_code(
    root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    def fails(_: Trial) -> Outcome:
        raise LoadError("it hangs")

    saved: list[dict] = []

    def save(run: dict) -> Path:
        saved.append(run)
        return command.ROOT / "run.json"

    only = Measurement("lag", "", fails, servers=(Kind.KVSHIM,))
    monkeypatch.setattr(command, "MEASUREMENTS", (only,))
    monkeypatch.setattr(command.load, "build", lambda: None)
    monkeypatch.setattr(command.report, "save", save)

    assert command.main([]) == 1

    assert saved[0]["failures"] == {"lag on kvshim": "it hangs"}
    assert "Failed: lag on kvshim: it hangs" in capsys.readouterr().out


# --- what is read of a server


PAGE = """\
# TYPE kvshim_loop_lag_seconds histogram
kvshim_loop_lag_seconds_bucket{le="0.01"} %d
kvshim_loop_lag_seconds_bucket{le="0.02"} %d
kvshim_loop_lag_seconds_bucket{le="+Inf"} %d
kvshim_loop_lag_seconds_count 5
"""


def test_histogram_quantile_covers_the_interval_between_two_scrapes():
    name = "kvshim_loop_lag_seconds"
    before = histogram.buckets(PAGE % (100, 100, 100), name)
    seen = histogram.between(before, histogram.buckets(PAGE % (1090, 1100, 1100), name))

    assert histogram.count(seen) == 1000
    assert histogram.quantile(seen, 0.5) == pytest.approx(0.01 * 500 / 990)
    assert histogram.quantile(seen, 0.995) == pytest.approx(0.015)
    assert histogram.quantile(seen, 1.0) == pytest.approx(0.02)


def test_histogram_quantile_at_its_limits():
    seen = {0.01: 0.0, 0.02: 1.0, math.inf: 4.0}
    assert histogram.quantile(seen, 0.9) == 0.02
    assert histogram.quantile({0.01: 0.0, math.inf: 0.0}, 0.999) == 0.0


def test_metrics_page_without_histogram_is_refused():
    with pytest.raises(ValueError, match="no histogram kvshim_loop_lag_seconds"):
        histogram.buckets("", "kvshim_loop_lag_seconds")


@contextmanager
def child(code: str) -> Iterator[int]:
    import subprocess
    import sys

    process = subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        process.stdout.readline()
        yield process.pid
    finally:
        process.kill()
        process.wait()
        process.stdout.close()


@pytest.mark.alone
def test_bench_reads_wake_ups_and_cpu_of_a_process():
    ticking = "import time; print(flush=True)\nwhile True: time.sleep(0.02)"
    sleeping = "import time; print(flush=True); time.sleep(60)"
    with child(ticking) as busy, child(sleeping) as idle:
        often, never = usage.idleness([busy, idle], 1.0)

    assert 10 < often.wakeups_per_second < 60
    assert never.wakeups_per_second <= 2
    assert never.cpu_percent <= 2
    assert never.rss_mib > 1


def test_bench_counts_cpu_of_ended_threads_and_children():
    spin = "import time\nwhile time.thread_time() < 0.1: pass"
    code = f"""
import subprocess, sys, threading, time
thread = threading.Thread(target=exec, args=[{spin!r}])
thread.start(), thread.join(), subprocess.run([sys.executable, "-c", {spin!r}])
print(flush=True), time.sleep(60)
"""
    with child(code) as pid:
        assert usage.cpu_seconds(pid) >= 0.18  # a child's time is rounded down to ticks


def test_bench_tells_peak_and_anonymous_memory_from_rss():
    code = "import time; kept = b'x' * 2**25; b'x' * len(kept); print(flush=True); time.sleep(60)"
    with child(code) as pid:
        found = usage.memory(pid)

    assert 32 < found.anonymous_mib < found.rss_mib < 64 < found.rss_peak_mib


def test_bench_growth_compares_end_with_second_fifth():
    rss = [500, 500, 100, 100, 1, 2, 3, 4, 120, 120]
    samples = [{"rss_mib": one, "wal_mib": 8.0, "file_mib": 0.0} for one in rss]

    found = growth(samples)

    assert found["hour_rss_growth"] == pytest.approx(1.2)
    assert found["hour_rss_mib"] == 120
    assert found["hour_wal_growth"] == 1.0
    assert found["hour_file_growth"] == 1.0, "nothing cannot grow"


def test_bench_reads_usage_beside_a_child_that_has_just_ended(tmp_path: Path):
    with subprocess.Popen(["true"]) as child:
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert usage.read(os.getpid(), tmp_path).rss_peak_mib > 0


@pytest.mark.long
def test_bench_can_time_the_event_loop_of_a_node(tmp_path: Path):
    times = tmp_path / "times"
    program = [sys.executable, "-P", str(publish.ROOT / "bench" / "timed_node.py"), str(times)]
    began = time.monotonic()
    with Datastore(Kind.KVSHIM, tmp_path, program=program) as node:
        node.require_running()

    # Building the node's components takes the loop far more than a millisecond.
    iterations = [line.split(" ") for line in times.read_text().splitlines()]
    assert any(tasks for _, _, tasks in iterations)
    for ended, took_ms, _ in iterations:
        assert began < float(ended) < time.monotonic()
        assert 1 <= float(took_ms) < (float(ended) - began) * 1000


def test_bench_projects_each_cause_by_its_own_frequency():
    def cost(seconds: float, megabytes: float, cpu_seconds: float) -> Cost:
        return Cost(seconds, megabytes * 1e6, cpu_seconds, 70, 50, discarded_bytes=200e6)

    compaction = cost(12, 10, 1.4).above(idle=cost(3, 0, 0.1))
    plain = {"requests": cost(60, 10, 1), "compaction": compaction}
    hourly = {"backup": cost(20, 100, 5), "retention": cost(1, 0, 0.5)}

    found = projected(plain, {**plain, **hourly, "requests": cost(60, 11, 1)})

    assert found["day_plain_gb"] == pytest.approx(14.4 + 2.88)
    assert found["day_backup_gb"] == pytest.approx(1.44 + 2.4)
    assert found["day_scratch_gb"] == pytest.approx(4.8)
    assert found["day_cpu_minutes"] == pytest.approx(24 + 4.8 + 2 + 1)
    assert set(found) == {figure.name for figure in shown(["day"])}


# --- showing


def test_bench_table_shows_goals_beside_figures():
    out = Console(record=True, width=120)
    report.print_table(both(), out)
    text = out.export_text()

    for cells in (
        ["creates a second", "100", "250", "2.50", ">= 1.3x", "met"],
        ["25.0", "<= 20", "not met"],
    ):
        row = next(line for line in text.splitlines() if cells[0] in line)
        assert all(cell in row for cell in cells)
    assert "Goals met: 1 of 2." in text


def page_of(*names: str) -> str:
    return "".join(f"text\n<!-- figures: {name} -->\nold\n<!-- end -->\n" for name in names)


def test_bench_publish_gives_each_table_its_measurements_from_all_runs(tmp_path: Path):
    saved = json.loads(report.save(both(), tmp_path).read_text())
    again = run_of("again", "2026-11-21", [record("kvshim", create_per_second=270)])

    text = publish.with_tables(page_of("load", "lag", "front"), [saved, again])

    load, lag, front = page.sections(text).values()
    assert page.rows_of(load) == [
        ["median", "etcd 3.7.3", "kvshim 0.1.0", "ratio", "runs"],
        ["creates a second", "100", "260", "2.60", "2"],
    ]
    assert "2026-11-21: 5,000 objects" in load
    assert [row[1:] for row in page.rows_of(lag)] == [["kvshim 0.1.0", "runs"], ["25.0", "1"]]
    assert front == "old\n"
    assert text.count("text\n") == 3


def test_bench_publish_keeps_a_table_with_a_missing_or_failed_measurement():
    text = page_of("load get", "lag")
    assert publish.with_tables(text, [both() | {"failures": {"lag on etcd": "it hangs"}}]) == text


def test_bench_publish_refuses_to_mix_versions():
    other = both() | {"versions": {"etcd": "3.7.3", "kvshim": "0.2.0"}}
    with pytest.raises(ValueError, match="differ in their versions or sizes"):
        publish.with_tables(page_of("load lag"), [both(), other])


def test_bench_publish_carries_a_failover_time_to_the_table_the_chart_and_the_readme():
    rates = {"per_second": {"get": 9}, "p99_ms": {"get": 1}, "rss_peak_mib": {"one": 80}}
    run = {
        "date": "2026-11-21",
        "versions": {"etcd": "3.7.3", "kvshim": "9.9.9, compiled"},
        "machine": {"cores": 2, "system": "Linux", "busy_share": 0.5},
        "unchanged": True,
        "kill": {
            "kvshim": {"median": 0.6, "max": 0.9, "trials": 7},
            "etcd": {"median": 1.2, "max": 1.5, "trials": 7},
        },
        "stop": {},
        "load": {"records": [{"server": "kvshim", **rates}]},
    }

    text, manual, chart, readme = publish.generated([run]).values()

    assert page.rows_of(page.sections(text)["failover"])[1:] == [
        ["leader killed: median, ms", "1,200", "600", "7"],
        ["leader killed: longest, ms", "1,500", "900", "7"],
    ]
    assert "| 600 ms | 1,200 ms | 7 | 9.9.9 |" in manual.replace("  |", "")
    assert "kvshim: 600 ms" in chart
    assert "(9.9.9) | 600 ms |" in readme


def test_bench_publish_refuses_run_without_a_table():
    assert "creates a second" in publish.with_tables(page_of("load"), [both()])
    with pytest.raises(ValueError, match="no place for figures of 'lag'"):
        publish.with_tables(page_of("front"), [both()])


def test_bench_page_names_every_measurement_and_has_no_empty_table():
    text = (publish.ROOT / publish.PAGE).read_text()
    sections = page.sections(text)
    listed = ",".join(re.findall(r"(?m)^\| `--only ([\w,]+)`", text)).split(",")
    assert {one.name for one in MEASUREMENTS} <= {*" ".join(sections).split(), *listed}
    assert [name for name, table in sections.items() if not table] == []


def test_bench_measures_program_with_bytecode(tmp_path: Path):
    source = tmp_path / "kvshim" / "node.py"
    source.parent.mkdir()
    source.write_text("answer = 42\n")

    versions.Program.now(tmp_path).compile()

    assert Path(importlib.util.cache_from_source(str(source))).exists()


def test_bench_refuses_sources_changed_during_measurement(tmp_path: Path):
    source = tmp_path / "kvshim" / "node.py"
    source.parent.mkdir()
    source.write_text("before = 1\n")
    program = versions.Program.now(tmp_path)
    program.require_unchanged()

    source.write_text("after = 2\n")

    with pytest.raises(versions.VersionError, match="sources changed during the measurement"):
        program.require_unchanged()
