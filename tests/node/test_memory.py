"""The C library keeps enough freed memory for the pieces of a list, and no more."""

import json
import platform
import re
import subprocess
import sys

import pytest

from tests.support.ports import free_ports

pytestmark = pytest.mark.long

PROGRAM = """
import json, resource
from kvshim.node.memory import tune_memory

def faults():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

def resident_mib():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * resource.getpagesize() / (1 << 20)

tune_memory()
bytearray(b"x") * (1 << 20)
before = faults()
for _ in range(100):
    bytearray(b"x") * (1 << 20)
pieces = faults() - before
idle = resident_mib()
bytearray(b"x") * (64 << 20)
print(json.dumps([pieces, resident_mib() - idle]))
"""


def test_memory_of_lists_is_reused_and_large_blocks_are_returned():
    """A fault costs what reading half a row does, and a piece of a MiB is 256 pages."""
    command = [sys.executable, "-c", PROGRAM]
    ran = subprocess.run(command, capture_output=True, check=True, text=True)
    faults, kept_mib = json.loads(ran.stdout)
    assert faults < 1000
    assert kept_mib < 8


RELEASE_PROGRAM = """
import asyncio, resource
from kvshim.node import memory

def resident_mib():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * resource.getpagesize() / (1 << 20)

class Cache:
    releases = 0
    blocks = [b"x" * (64 << 10 | number) for number in range(512)]

    def release_memory(self):
        self.releases += 1
        self.blocks[:] = self.blocks[-1:]  # the last one keeps the heap from shrinking at its end

async def main():
    memory.RELEASE_SECONDS = 0.001
    cache, before = Cache(), resident_mib()
    task = asyncio.create_task(memory.release_unused_memory([cache]))
    while cache.releases <= memory.TRIM_TICKS:
        await asyncio.sleep(0.001)
    task.cancel()
    print(before - resident_mib())

asyncio.run(main())
"""


def test_memory_that_caches_release_goes_back_to_the_system():
    command = [sys.executable, "-c", RELEASE_PROGRAM]
    ran = subprocess.run(command, capture_output=True, check=True, text=True)
    assert float(ran.stdout) > 24


HEAPS_PROGRAM = """
import ctypes, os, signal, sys
from kvshim.cli import start
from kvshim.cli.main import main

def ready(*_):
    ctypes.CDLL(None).malloc_stats()
    os.kill(os.getpid(), signal.SIGTERM)

start.print_banner = ready
sys.exit(main())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_all_threads_of_a_node_share_one_heap(tmp_path):
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-c", HEAPS_PROGRAM, f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    ran = subprocess.run(command, capture_output=True, check=True, text=True, timeout=60)
    assert re.findall(r"Arena \d+", ran.stderr) == ["Arena 0"]
