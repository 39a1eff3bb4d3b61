"""Measures the size of the log in PostgreSQL under steady writes and compactions.

The run includes a long `pg_dump`. A dump holds a snapshot of the database, so rows deleted in the
meantime free no space. The dump is slowed down by delaying its reader.
"""

import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor

from bench.load import LoadError, Phase
from bench.measure.front_ends import Site, site
from bench.measure.long_load import Sample, attend
from bench.trial import Figures, Measurement, Outcome, Trial
from bench.usage import MIB
from tests.support.datastore import Kind
from tests.support.postgres import find_programs

DUMP_SHARE = 1 / 6
"""Ten minutes of an hour."""
SIZES = "select pg_database_size(current_database()), pg_total_relation_size('kvshim.entries')"


def log_size(trial: Trial) -> Outcome:
    """Write before, during and after a dump, and record the sizes as one series."""
    seconds = trial.scale.hour_seconds
    dump_seconds = DUMP_SHARE * seconds
    rest_seconds = (seconds - dump_seconds) / 2
    with site(trial, "first", "second") as on, ThreadPoolExecutor(2, "load") as pool:
        trial.load(on.first, trial.scale.objects, "create")
        parts: dict[str, Phase] = {}
        samples: list[Sample] = []
        for name, part_seconds in (
            ("before", rest_seconds),
            ("dump", dump_seconds),
            ("after", rest_seconds),
        ):
            dump = pool.submit(_dump, on, part_seconds) if name == "dump" else None
            running = pool.submit(_write, trial, on, part_seconds)
            began = samples[-1]["seconds"] if samples else 0.0
            seen = attend(trial, on.first, running, lambda: _sizes(on))
            samples += [one | {"seconds": one["seconds"] + began} for one in seen]
            parts[name] = running.result() | {"samples": len(seen)}
            if dump is not None:
                _ended(dump)
    return Outcome(_figures(parts, samples), {"samples": samples, "phases": parts})


def _write(trial: Trial, on: Site, seconds: float) -> Phase:
    flags: dict[str, int | float | str] = {
        "watchers": 1,
        "watch_rate": trial.scale.hour_rate,
        "watch_duration": f"{seconds}s",
        "timeout": f"{seconds + trial.scale.timeout_seconds}s",
    }
    return trial.load(on.first, trial.scale.objects, "watch", **flags)["watch"]


def _dump(on: Site, seconds: float) -> int:
    """Run a dump that lasts `seconds`, mostly blocked on its reader, and return its size."""
    programs = find_programs()
    assert programs is not None
    command = [programs / "pg_dump", "--dbname", on.postgres.url("kvshim")]
    ends_at, size = time.monotonic() + seconds, 0
    with subprocess.Popen(command, stdout=subprocess.PIPE) as dump:
        assert dump.stdout is not None
        time.sleep(0.8 * (ends_at - time.monotonic()))
        while piece := dump.stdout.read(MIB):
            size += len(piece)
    if dump.returncode:
        raise LoadError(f"pg_dump exited with code {dump.returncode}")
    return size


def _ended(dump: Future[int]) -> None:
    if dump.result() < MIB:
        raise LoadError("pg_dump had so little to write that it held nothing up")


def _sizes(on: Site) -> Sample:
    database, entries = on.postgres.sql(SIZES, database="kvshim").split("|")
    return {"database_mib": int(database) / MIB, "entries_mib": int(entries) / MIB}


def _figures(parts: dict[str, Phase], samples: Sequence[Sample]) -> Figures:
    """Compute the growth over the second half of the periods before and after the dump."""
    sizes = [sample["database_mib"] for sample in samples]
    before, after = parts["before"]["samples"], parts["after"]["samples"]
    return {
        "log_mib": sizes[-1],
        "log_growth": sizes[before - 1] / sizes[before // 2],
        "log_growth_after_dump": sizes[-1] / sizes[-1 - after // 2],
        "log_put_p99_ms": parts["before"]["p99_ms"],
        "log_put_max_ms": parts["before"]["max_ms"],
        "log_dump_put_p99_ms": parts["dump"]["p99_ms"],
        "log_dump_put_max_ms": parts["dump"]["max_ms"],
    }


LOG = Measurement(
    "log",
    "the log in PostgreSQL over a long load, and around a pg_dump",
    log_size,
    rounds=1,
    rounds_full=1,
    servers=(Kind.KVSHIM,),
    usual=False,
)
