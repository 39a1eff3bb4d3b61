"""A sync of the store reaches its file, and stops no other thread."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import sys, threading, time, apsw
from kvshim.store.backend.sqlite_file import sync_database

db = apsw.Connection(sys.argv[1])
db.execute("pragma synchronous=off; create table t(x)")
syncing = threading.Thread(target=sync_database, args=[db])
syncing.start()
turns = 0
while syncing.is_alive():
    turns += 1
    time.sleep(0.01)
print(turns)
"""


@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
def test_other_threads_run_while_the_store_is_synced(tmp_path: Path):
    syncs, trace = "fsync,fdatasync", tmp_path / "trace"
    strace = ["strace", "-fyqq", f"-o{trace}", f"-etrace={syncs}", "--seccomp-bpf"]
    delay = f"-einject={syncs}:delay_exit=1000000"
    command = [*strace, delay, sys.executable, "-c", PROGRAM, str(tmp_path / "kv.db")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert "kv.db>" in trace.read_text()
    assert int(done.stdout) >= 10
