"""`bench.compare` works, at a small size. No test here judges a figure."""

from pathlib import Path

import pytest

from bench import compare, load
from bench.load import LoadError
from tests.support.program import KVSHIM

SMALL = {"n": 300, "watchers": 3, "late-pause": "0s"}

pytestmark = pytest.mark.timeout(300)


def test_compare_runs_every_phase_on_each_programs_own_code(tmp_path: Path, monkeypatch):
    (tmp_path / "kvshim.py").write_text("raise SystemExit('imported from PYTHONPATH')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    phases = compare.PHASES.split(",")
    load.build()

    first, second = compare.compare([KVSHIM, KVSHIM], phases, SMALL, tmp_path).values()

    assert all(figures[f"{name}, s"] > 0 for figures in (first, second) for name in phases)


def test_compare_reports_an_unexpected_event(tmp_path: Path):
    load.build()
    with pytest.raises(LoadError, match=r"late: watcher 0: .* not an update"):
        compare.compare([KVSHIM], ["create", "late"], SMALL, tmp_path)
