"""The C library's heap."""

import subprocess
import sys

PROGRAM = """
import gc
from kvshim.base.heap import trim_heap

gc.collect()
gc.disable()
trim_heap()
print(gc.collect())
"""


def test_trimming_leaves_no_reference_cycle():
    """In a new process: in this one, the threads of other tests make garbage too."""
    ran = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=True)
    assert int(ran.stdout) == 0
