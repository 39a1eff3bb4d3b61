"""A salvage takes bounded memory. `-s` prints its peak and its time."""

import re
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest

from kvshim.store.backend.opening import read_untouched
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.salvage.inputs import LogTail, SalvageSource
from kvshim.store.salvage.rebuild import salvage
from kvshim.store.salvage.report import Grade
from tests.support.page_damage import PAGE_BYTES

KEYS, VERSIONS = 100_000, 150_000
PRESENT = "SELECT count(*), sum(crc) FROM kv JOIN history USING (id, key)"


def peak_mib() -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0]) >> 10


def measured_salvage(path: Path) -> tuple[Path, int]:
    before, began, cpu = peak_mib(), time.monotonic(), time.process_time()
    source = SalvageSource(path, LogTail(path.with_name("raft.db"), 0, entries=()))
    built = salvage(source, path.parent, at_least=Grade.PROVEN)
    print(
        f"{path.stat().st_size >> 20} MiB: {time.monotonic() - began:.0f} s,"
        f" {time.process_time() - cpu:.0f} s of CPU, peak memory {before} -> {peak_mib()} MiB"
    )
    assert built.path.stat().st_size < built.report.bytes_needed
    return built.path, peak_mib() - before


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(900)
def test_store_of_600_mib_without_the_root_of_its_history_keeps_all_keys(tmp_path):
    path = tmp_path / "kv-1.db"
    with opened_store(path, SCRATCH) as store:
        for first in range(0, VERSIONS, 1000):
            with store.write() as batch:
                for number in range(first, first + 1000):
                    txn = batch.begin()
                    key = b"/registry/pods/default/%040d" % (number * 7919 % KEYS)
                    txn.put(key, b"%07d" % number * 500, 0)
                    txn.finish()
        with store.read() as view:
            expected = view.rows(PRESENT, ())
            ((root,),) = view.rows("SELECT rootpage FROM sqlite_schema WHERE name = 'history'", ())
    assert path.stat().st_size >= 600 << 20
    with path.open("r+b") as file:
        file.seek((root - 1) * PAGE_BYTES)
        file.write(bytes(PAGE_BYTES))

    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        draft, added_mib = process.submit(measured_salvage, path).result()

    assert read_untouched(draft, lambda session: session.all(PRESENT)) == expected
    assert added_mib < 48
