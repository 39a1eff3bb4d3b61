"""Runs a folder's tests against a mutant, in a copy of the source. One thread owns each copy."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from coverage import CoverageData

from scripts.mutants import plugin
from scripts.mutants.changes import Mutant
from scripts.mutants.plugin import Cost

NOT_COPIED = shutil.ignore_patterns(".*", "build", "dist", "__pycache__", "*.so")
ATTEMPTS = 3


class BaselineError(Exception):
    """The tests cannot judge any mutant."""


class Verdict(Enum):
    FAILED = "failed"
    TIMEOUT = "timeout"
    SURVIVED = "survived"
    UNSTABLE = "unstable"

    @property
    def caught(self) -> bool:
        return self in (Verdict.FAILED, Verdict.TIMEOUT)


@dataclass(frozen=True, slots=True)
class Result:
    verdict: Verdict
    test: str = ""


@dataclass(frozen=True, slots=True)
class Baseline:
    """A folder's tests without a mutant."""

    folder: str
    costs: dict[str, Cost]
    tests_by_line: dict[str, dict[int, list[str]]]

    def plan(self, mutant: Mutant) -> dict[str, Cost]:
        """All tests: first those that run the changed line, and quick ones before slow ones."""
        likely = set(self.tests_by_line.get(mutant.path, {}).get(mutant.old.lineno, ()))
        order = sorted(self.costs, key=lambda t: (t not in likely, self.costs[t].cpu_seconds))
        return {test: self.costs[test] for test in order}


class SourceCopy:
    def __init__(self, source: Path, root: Path) -> None:
        shutil.copytree(source, root, ignore=NOT_COPIED, symlinks=True)
        self.root = root
        self._output = root / "mutants-output.txt"

    def baseline(self, folder: str) -> Baseline:
        """Raises `BaselineError` unless the folder's tests pass, and run the code of this copy."""
        tests = f"tests/{folder.removeprefix('kvshim/')}"
        (self.root / plugin.PLAN).unlink(missing_ok=True)
        (self.root / plugin.LINES).unlink(missing_ok=True)
        if self._pytest(folder, [tests]):
            raise BaselineError(f"{self._output.read_text()}\n{tests} fails without a mutant")
        data = CoverageData(self.root / plugin.LINES)
        data.read()
        lines = {
            os.path.relpath(path, self.root): data.contexts_by_lineno(path)
            for path in data.measured_files()
        }
        if not any(lines.values()):
            raise BaselineError(f"{tests} does not run the copy of {folder}")
        return Baseline(folder, plugin.read_costs(self.root / plugin.COSTS), lines)

    def judge(self, mutant: Mutant, baseline: Baseline) -> Result:
        """A test catches a mutant if it fails with it, passes without it, and fails with it again.

        A busy machine causes timeouts too, ours and those inside the tests, but in no such pattern.
        """
        plan = baseline.plan(mutant)
        for _ in range(ATTEMPTS):
            with self._planted(mutant):
                first = self._run(baseline.folder, plan)
            if not first.verdict.caught:
                return first
            # No test is named if the mutant breaks an import.
            suspects = {first.test: plan[first.test]} if first.test else plan
            if self._run(baseline.folder, suspects).verdict.caught:
                continue
            with self._planted(mutant):
                if (second := self._run(baseline.folder, suspects)).verdict.caught:
                    return second
        return Result(Verdict.UNSTABLE, first.test)

    @contextmanager
    def _planted(self, mutant: Mutant) -> Iterator[None]:
        path = self.root / mutant.path
        source = path.read_text()
        _rewrite(path, mutant.applied_to(source))
        try:
            yield
        finally:
            _rewrite(path, source)

    def _run(self, folder: str, plan: dict[str, Cost]) -> Result:
        plugin.write_costs(self.root / plugin.PLAN, plan)
        (current := self.root / plugin.CURRENT).write_text("")
        files = sorted({test.partition("::")[0] for test in plan})
        if not (code := self._pytest(folder, ["--tb=no", *files])):
            return Result(Verdict.SURVIVED)
        verdict = Verdict.TIMEOUT if code == -signal.SIGALRM else Verdict.FAILED
        return Result(verdict, current.read_text())

    def _pytest(self, folder: str, arguments: list[str]) -> int:
        command = [sys.executable, "-m", "pytest", "-xq", "-m", "not nightly"]
        command += ["-p", plugin.__name__, f"--mutated={folder}", f"--rootdir={self.root}"]
        command += [f"--basetemp={self.root}-tmp", "--timeout-method=thread", *arguments]
        environment = os.environ | {
            "PYTHONPATH": str(self.root),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": "",
            "PYTHONHASHSEED": "0",
            "TEST_SEED": "0",
            "TEST_TIMES": "",
        }
        with (
            self._output.open("w") as output,
            subprocess.Popen(
                command,
                cwd=self.root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            ) as process,
        ):
            try:
                return process.wait()
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # also what the tests have started


def _rewrite(path: Path, source: str) -> None:
    """Python would reuse the bytecode of a source with the same size and second."""
    path.write_text(source)
    for cached in path.parent.glob(f"__pycache__/{path.stem}.*"):
        cached.unlink()
