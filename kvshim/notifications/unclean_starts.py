"""Counts the starts after a crash in `member.json`, and warns if they repeat.

The count needs no clock, which is often wrong after a power cut: a clean stop or an hour of running
clears it. A count that cannot be read or written never stops a node.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import StartupError, StorageError
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.logs import LogEvent, Logger
from kvshim.store.backend.member_file import MemberNote, change_member, read_member

_REPORTED_STARTS: Final = 3
"""Power that returns often fails once more."""

_WARNING_SECONDS_MAX: Final = 600.0
_STEADY_SECONDS: Final = 3600.0

_ADVICE: Final = (
    "check that node's log, the kernel's log for the OOM killer, its memory limit and probes, and"
    " the power supply"
)


@contextmanager
def counted_run(data_dir: Path, logger: Logger) -> Iterator[None]:
    """Surrounds a node's run, while its directory is locked. Main thread.

    It counts before the data is opened, since that may be what kills the node.
    """
    note = _read(data_dir)
    count = note.unclean_starts + 1 if note.running else 0
    _record(data_dir, count)
    if count >= _REPORTED_STARTS:
        logger.warn(LogEvent.UNCLEAN_STARTS, count=count, advice=_ADVICE)
    try:
        yield
    except StartupError:  # after a refusal, the next start finds the same crash again
        _record(data_dir, note.unclean_starts)
        raise
    _record(data_dir, 0)


def problem_at_start(data_dir: Path, name: str) -> Sequence[Cause]:
    """The warning, if any, of a node that has no status yet."""
    note = _read(data_dir)
    return _causes(note.unclean_starts, name, note.member_id)


class UncleanStarts:
    """The warning of a running node. Event loop."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._count = _read(context.data_dir).unclean_starts

    async def run(self) -> None:
        """End the warning, and later clear the count. Runs until cancelled."""
        if self._count:
            warning_seconds = _WARNING_SECONDS_MAX
            if notify := self._context.config.notify:
                warning_seconds = min(warning_seconds, 2 * notify.delay_s)
            await asyncio.sleep(warning_seconds)
            self._count = 0
            await asyncio.sleep(_STEADY_SECONDS - warning_seconds)
            await asyncio.to_thread(_record, self._context.data_dir, 0)
        await asyncio.Event().wait()

    def causes(self) -> Sequence[Cause]:
        """The warning, while it lasts."""
        return _causes(self._count, own_name(self._context), self._context.registry.own_id)


def _causes(count: int, name: str, member_id: int) -> Sequence[Cause]:
    if count < _REPORTED_STARTS:
        return ()
    text = f"{name} keeps crashing: its last {count} runs ended without a clean stop"
    return (StatusCode.UNCLEAN_STARTS.cause(text, _ADVICE, member_id),)


def _read(data_dir: Path) -> MemberNote:
    with suppress(StartupError):
        return read_member(data_dir) or MemberNote()
    return MemberNote()


def _record(data_dir: Path, count: int) -> None:
    if count != _read(data_dir).unclean_starts:
        with suppress(StartupError, StorageError):
            change_member(data_dir, lambda note: replace(note, unclean_starts=count))
