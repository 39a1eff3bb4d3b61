"""A minute of fuzzing finds no crash, no hang, and no growing memory."""

import importlib.util

import pytest

from conformance.fuzz import seeds, targets
from conformance.fuzz.__main__ import STOP_SECONDS_MAX, run

SECONDS = 60
INPUTS_MIN = 2_000
"""Fewer inputs mean that the run did not work. An idle core tries 50 times as many."""
LINES_SHOWN = 60


def test_fuzz_seeds_exist_for_every_target_and_pass():
    names = [target.__name__ for target in targets.TARGETS]
    given = set()
    for name, data in seeds.seeds():
        given.add(name)
        targets.run(bytes([names.index(name)]) + data)
    assert given == set(names)


@pytest.mark.nightly(part="conformance")
@pytest.mark.skipif(importlib.util.find_spec("atheris") is None, reason="needs atheris")
@pytest.mark.timeout(SECONDS + STOP_SECONDS_MAX + 10)
def test_fuzzing_for_a_minute_finds_nothing(seed: int):
    outcome = run(SECONDS, seed)
    assert outcome.passed, "\n".join(outcome.report.splitlines()[-LINES_SHOWN:])
    assert outcome.inputs > INPUTS_MIN
