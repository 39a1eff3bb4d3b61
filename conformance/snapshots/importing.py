"""Runs `kvshim import`, and starts a node on the result."""

import os
import subprocess
from pathlib import Path

from tests.support.datastore import Datastore, Kind
from tests.support.messages import without_progress

SECONDS_MAX = 60.0
SKIPPED = 1_000_000_000
KEEP = "--bump-revision=0"


def run_import(*arguments: str | Path, code: int = 0, environ: dict[str, str] | None = None) -> str:
    """Run `kvshim import`; returns what it prints, or the error's sentence for another code."""
    done = subprocess.run(
        [str(Kind.KVSHIM.binary), "import", *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
        stdin=subprocess.DEVNULL,
        env={**os.environ, **(environ or {})},
    )
    done.stderr = without_progress(done.stderr)
    assert done.returncode == code, done.stderr
    if code:
        assert done.stderr.count("\n") == 1, done.stderr
        return done.stderr
    assert done.stderr == ""  # no bar where there is no terminal
    return done.stdout


def imported(directory: Path, *arguments: str | Path) -> Datastore:
    """kvshim on the imported data, not yet started."""
    store = Datastore(Kind.KVSHIM, directory)
    run_import(*arguments, f"--data-dir={store.data_dir}")
    return store
