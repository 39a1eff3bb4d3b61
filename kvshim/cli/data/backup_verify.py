"""`kvshim backup verify`: which clusters are verified, and the report."""

import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.histories import History, not_replaced, read_histories
from kvshim.backup.layout.times import format_start, format_time
from kvshim.backup.restore.restore_selection import named
from kvshim.backup.restore.verification import Verification, VerificationResult
from kvshim.backup.sending.moments import CLOCK_MS_MAX
from kvshim.base.errors import KvshimError
from kvshim.base.progress import SuccessiveBars
from kvshim.cli.backup_source import BackupSource
from kvshim.cli.output import say, say_json
from kvshim.cli.progress import progress_bar
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.machine.backups.backup_access import open_backups


@dataclass(frozen=True, slots=True)
class VerifyOptions:
    """The options of the command."""

    cluster: str
    every: bool
    max_age_ms: int | None
    output: str


@dataclass(slots=True)
class _Result:
    """The result for one cluster, as `-o json` prints it."""

    cluster: str
    newest: str | None = None
    """The latest restore point."""
    age_seconds: int | None = None
    verified: int = 0
    """The number of full backups that are intact."""
    problems: list[str] = field(default_factory=list)


async def verify(source: BackupSource, keys: Keyring, options: VerifyOptions) -> int:
    """Returns the exit code. Raises `KvshimError`, unless the output is JSON."""
    results: list[_Result] = []
    error = None
    remove_leftovers()
    try:
        destination = await open_backups(source.url)
        found = await read_histories(destination)
        for history in _selected(found, source, options):
            if len(found) > 1 and options.output != "json":
                say(f"Cluster {history.label}")
            results.append(result := _Result(history.label))
            if options.cluster or history in not_replaced(found, found):
                _check_age(history, options, result)
            await _verify_history(destination, history, keys, options, result)
    except KvshimError as failure:
        if options.output != "json":
            raise
        error = str(failure)
    ok = error is None and not any(each.problems for each in results)
    if options.output == "json":
        say_json({"ok": ok, "error": error, "clusters": [asdict(each) for each in results]})
    return int(not ok)


def _selected(
    found: Sequence[History], source: BackupSource, options: VerifyOptions
) -> Sequence[History]:
    """The named cluster, the node's own, or all. Replaced clusters are skipped without --all."""
    if options.cluster:
        return named(found, options.cluster)
    own = source.own(found)
    if not own:
        raise DestinationError("there are no backups yet")
    heads = not_replaced(own, found)
    return [each for each in own if each in heads or (options.every and each.restorable_timelines)]


def _check_age(history: History, options: VerifyOptions, result: _Result) -> None:
    if not history.restorable_timelines:
        return
    newest_ms = history.latest.restore_point_ms
    age_ms = int(time.time() * 1000) - newest_ms
    result.newest, result.age_seconds = format_time(newest_ms), age_ms // 1000
    if options.max_age_ms is not None and age_ms > options.max_age_ms:
        _report_problem(
            f"the latest restore point, {result.newest}, is older than --max-age", options, result
        )
    if options.max_age_ms is not None and age_ms < -CLOCK_MS_MAX:
        _report_problem(
            f"the latest restore point, {result.newest}, is in the future: check the clocks",
            options,
            result,
        )


async def _verify_history(
    destination: Destination,
    history: History,
    keys: Keyring,
    options: VerifyOptions,
    result: _Result,
) -> None:
    with scratch_dir() as folder, SuccessiveBars(progress_bar) as bars:
        verification = Verification(destination, history, keys, folder, bars.begin)
        for problem in await verification.missing():
            _report_problem(problem, options, result)
        async for each in verification.every() if options.every else verification.newest():
            bars.close()
            name = f"full backup of {format_start(each.backup.name.time_ms)}"
            if each.problem:
                _report_problem(f"{name}: {each.problem}", options, result)
                continue
            result.verified += 1
            if options.output != "json":
                say(f"{name}: intact, revision {each.revision}; {_changes(each)}")


def _report_problem(problem: str, options: VerifyOptions, result: _Result) -> None:
    result.problems.append(problem)
    if options.output != "json":
        say(f"WRONG: {problem}")


def _changes(result: VerificationResult) -> str:
    if result.entries is None:
        return "its changes have expired"
    matches = " and match the next full backup" if result.compared else ""
    return f"{result.entries} later log entries replay correctly{matches}"
