"""The C library's heap."""

import gc

from kvshim.base.heap import trim_heap


def test_trimming_leaves_no_reference_cycle():
    gc.collect()
    gc.disable()
    try:
        trim_heap()
        assert gc.collect() == 0
    finally:
        gc.enable()
