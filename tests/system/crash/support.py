"""Helpers that start kvshim in ways that must fail, and check the failure."""

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.support.datastore import Datastore, Kind
from tests.support.process import inherited_environment

REFUSAL_SECONDS_MAX = 15.0
WITHOUT_ROOT = (sys.executable, "-m", "tests.system.crash.without_root")
"""Command prefix that makes file permissions apply, even if root runs the tests."""


@dataclass(frozen=True, slots=True)
class ProcessResult:
    """The result of a process."""

    code: int
    output: str

    @property
    def sentence(self) -> str:
        """The message for the operator: the one line that begins with the program's name."""
        lines = [line for line in self.output.splitlines() if line.startswith("kvshim: ")]
        assert len(lines) == 1, self.output
        return lines[0]

    @property
    def message(self) -> str:
        """The sentence, and the steps after it."""
        return self.output[self.output.index(self.sentence) :]

    def assert_refused(self) -> None:
        """Check for one sentence, a non-zero exit code, and no traceback."""
        assert self.code == 1, self.output
        assert self.sentence
        assert "Traceback" not in self.output, self.output


def datastore(directory: Path) -> Datastore:
    """A kvshim that is not started, with its own ports."""
    store = Datastore(Kind.KVSHIM, directory)
    directory.mkdir(parents=True, exist_ok=True)
    return store


def run_to_end(store: Datastore, before: Sequence[str] = ()) -> ProcessResult:
    """Run the command until it ends by itself."""
    done = subprocess.run(
        [*before, *store.command()],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=inherited_environment(),
        timeout=REFUSAL_SECONDS_MAX,
        check=False,
    )
    return ProcessResult(done.returncode, done.stdout.decode())


def contents(data: Path) -> dict[str, bytes]:
    """The databases of a data directory, without SQLite's shared memory."""
    return {
        file.name: file.read_bytes()
        for file in sorted(data.iterdir())
        if file.is_file() and not file.name.endswith("-shm") and file.name != "lock"
    }
