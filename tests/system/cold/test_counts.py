"""A small case of `make bench-cold`. It limits counts, which do not depend on the load."""

from contextlib import ExitStack

import pytest

from bench.cold.__main__ import day
from bench.cold.card import HOUR_SECONDS, JobCost, card_seconds
from bench.cold.jobs import JOBS
from bench.cold.sites import ColdCase, ColdProgram, ColdSite, cold_site
from tests.support import cold_machine
from tests.support.cold_machine import Counts
from tests.support.program import KVSHIM

STORE_MIB = 80
"""Just enough for a compaction to skip its hash."""

needs_machine = pytest.mark.skipif(not cold_machine.is_available(), reason=cold_machine.NEEDS)


@needs_machine
@pytest.mark.long
def test_jobs_read_a_large_store_only_a_few_times():
    case = ColdCase(ColdProgram.named(str(KVSHIM)), STORE_MIB, memory_mib=400, quiet_seconds=0.1)
    with ExitStack() as stack:
        site = ColdSite(case, stack)
        site.start().create()
        size = site.etcd.status().dbSize
        save, scrub, compaction = (
            dict(JOBS[job](site))[job].counts for job in ("save", "scrub", "compaction")
        )

    assert scrub.read_bytes > size / 2, "the store was not cold"
    assert size < save.requested_bytes < 3 * size
    assert scrub.reads < size / (16 << 10)
    assert compaction.read_bytes < 0.8 * size


@needs_machine
@pytest.mark.nightly(part="clusters")
def test_benchmark_runs_each_job(tmp_path):
    program = ColdProgram.named(str(KVSHIM))
    case = ColdCase(program, 4, changes_seconds=10, quiet_seconds=0.5, stores=tmp_path)
    for name, job in JOBS.items():
        with cold_site(case) as site:
            assert dict(job(site))[name].counts.reads > 0, name


def test_card_is_limited_by_requests_or_by_bytes():
    assert card_seconds(Counts(reads=2000, writes=1000, read_bytes=10**7)) == 2
    assert card_seconds(Counts(reads=2000, read_bytes=4 * 10**7, written_bytes=2 * 10**7)) == 3


def test_day_counts_each_job_as_often_as_it_runs():
    job = JobCost(Counts(written_bytes=10**9, cpu_seconds=60), card_seconds=360, seconds=1)
    costs = {"list": job, "backup": job.every(6 * HOUR_SECONDS), "hash": job.every(HOUR_SECONDS)}
    assert day(costs) == "A day: 2.8 h of the card, 28 min of CPU, 4.0 GB of scratch files."
