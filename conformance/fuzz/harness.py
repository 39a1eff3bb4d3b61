"""The process that fuzzes: `python -m conformance.fuzz.harness [libFuzzer options] [corpus ...]`.

With a file instead of a folder, it runs only that input, to examine a finding.
"""

import sys
import time

import atheris

with atheris.instrument_imports(
    include=[
        "kvshim.serving.transport",
        "kvshim.serving.http",
        "kvshim.serving.gateway",
        "kvshim.store.exchange.dqlite",
    ]
):
    from conformance.fuzz import targets

CPU_SECONDS_MAX = 2.0
"""CPU time limit of one input. Instrumented code is five times slower."""


def one_input(data: bytes) -> None:
    began = time.thread_time()
    targets.run(data)
    took = time.thread_time() - began
    assert took < CPU_SECONDS_MAX, f"an input of {len(data)} bytes took {took:.1f} s"


if __name__ == "__main__":
    atheris.Setup(sys.argv, one_input)
    atheris.Fuzz()
