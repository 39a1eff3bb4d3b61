"""Runs `kvshim import` in the test's process, with a watch for writers that takes no time."""

import io
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from kvshim.base.types import KeyRange
from kvshim.cli.main import main
from kvshim.node.importing import importer
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store

ACCEPT = "--accept-missing-writes"


@dataclass(frozen=True)
class ImportOutcome:
    stdout: str
    stderr: str
    watched_seconds: float
    keys: dict[bytes, bytes] | None
    """None if the command failed."""


@contextmanager
def instant_watch(meanwhile: Callable[[], object] = lambda: None) -> Iterator[list[float]]:
    """Call `meanwhile` in place of each watch for writers. Yields the seconds of those watches."""
    waits = []

    def sleep(seconds: float) -> None:
        waits.append(seconds)
        meanwhile()

    clock = SimpleNamespace(monotonic=lambda: 0.0, sleep=sleep, time=time.time)
    with mock.patch.object(importer, "time", clock):
        yield waits


def try_import(
    target: Path, *arguments: object, meanwhile: Callable[[], object] = lambda: None
) -> ImportOutcome:
    """`meanwhile` runs during the watch. A failure must exit with 1 and leave no directory."""
    with (
        instant_watch(meanwhile) as waits,
        redirect_stdout(io.StringIO()) as stdout,
        redirect_stderr(io.StringIO()) as stderr,
    ):
        code = main(["import", *map(str, arguments), f"--data-dir={target}"])
    assert code == (0 if target.exists() else 1), stderr.getvalue()
    keys = None if code else _keys_in(target)
    return ImportOutcome(stdout.getvalue(), stderr.getvalue(), sum(waits), keys)


def _keys_in(data_dir: Path) -> dict[bytes, bytes]:
    store = Store(Backend.open(data_dir / "kv-1.db"))
    try:
        with store.read() as view:
            return {each.key: each.value for each in view.select(KeyRange(b"", None))}
    finally:
        store.close()
