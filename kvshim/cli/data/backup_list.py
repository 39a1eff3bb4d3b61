"""`kvshim backup list`: the periods that can be restored, and the full backups."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from typing import Final

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.histories import not_replaced, read_histories
from kvshim.backup.layout.overview import ListedBackup, ListedCluster, ListedPeriod, read_overview
from kvshim.backup.layout.spans import PRECISION_MS
from kvshim.backup.layout.times import format_age
from kvshim.backup.restore.restore_selection import named, origin
from kvshim.base.text import rough_size
from kvshim.cli.output import say, say_json
from kvshim.machine.backups.backup_access import open_backups

_SHORT_GAP_MS: Final = 60_000
"""Each restart and each election leaves such a gap."""


async def show(url: str, cluster: str, output: str) -> int:
    """Print the list. Raises `KvshimError`."""
    destination = await open_backups(url)
    found = await read_histories(destination)
    if not found:
        raise DestinationError("there are no backups yet")
    shown = sorted(named(found, cluster) if cluster else found, key=lambda each: each.begun_ms)
    listed = [await read_overview(destination, each) for each in shown]
    heads = not_replaced([each for each in found if each.restorable_timelines], found)
    if output == "json":
        default = heads[0].label if len(heads) == 1 else None
        say_json({"clusters": [asdict(each) for each in listed], "restore_default": default})
        return 0
    for history, each in zip(shown, listed, strict=True):
        say(f"Cluster {history.label}{origin(history, found)}", *_lines(each))
    if len(found) > 1 and heads:
        default = f"uses {heads[0].label}" if len(heads) == 1 else "needs --cluster"
        say(f"A restore {default}.")
    return 0


def _lines(cluster: ListedCluster) -> Iterator[str]:
    before: ListedPeriod | None = None
    for period, short_gaps in _joined(cluster.periods):
        if before is not None and (gap := _gap(before, period)):
            yield f"  {gap}"
        moments = f"any moment from {period.start} to {period.end}"
        if period.start == period.end:
            moments = f"only the moment {period.start}"
        encrypted = f", encrypted (key {period.key or '?'})" if period.encrypted else ""
        age = format_age(_ms(period.end), datetime.now(UTC))
        yield f"  {moments} ({age}){encrypted}{_except_for(short_gaps)}"
        yield from (f"    {_full_backup_line(each)}" for each in period.full_backups)
        before = period
    yield from (f"  WRONG: {each}" for each in cluster.missing)
    yield f"  about {rough_size(cluster.size_bytes)} in total"


def _joined(periods: Sequence[ListedPeriod]) -> list[tuple[ListedPeriod, list[int]]]:
    """The periods, joined across short gaps, each with the seconds of those."""
    joined: list[tuple[ListedPeriod, list[int]]] = []
    for period in periods:
        if joined:
            last, gaps = joined[-1]
            gap_ms = _ms(period.start) - _ms(last.end)
            has_same_key = (last.encrypted, last.key) == (period.encrypted, period.key)
            if has_same_key and last.start != last.end and PRECISION_MS < gap_ms <= _SHORT_GAP_MS:
                backups = [*last.full_backups, *period.full_backups]
                whole = replace(last, end=period.end, full_backups=backups)
                joined[-1] = whole, [*gaps, gap_ms // 1000]
                continue
        joined.append((period, []))
    return joined


def _except_for(gaps: Sequence[int]) -> str:
    if len(gaps) > 1:
        return f", except for {len(gaps)} gaps of up to {max(gaps)} s"
    return f", except for a gap of {gaps[0]} s" if gaps else ""


def _full_backup_line(backup: ListedBackup) -> str:
    verified = "verified" if backup.verified else "not verified"
    pins = "".join(f", pinned as {pin}" for pin in backup.pins)
    if backup.revision is None:
        return f"full backup of {backup.time}{pins}: WRONG: its manifest cannot be read"
    return f"full backup of {backup.time}, revision {backup.revision}, {verified}{pins}"


def _gap(before: ListedPeriod, after: ListedPeriod) -> str:
    """The line about a gap. Empty after a single restore point, whose own line implies the gap."""
    gap_ms = _ms(after.start) - _ms(before.end)
    if gap_ms < -2 * PRECISION_MS:
        return "these periods overlap: if a clock went back, --at needs --occurrence"
    if gap_ms <= PRECISION_MS or before.start == before.end:
        return ""
    return f"gap of {gap_ms // 1000} s: nothing between {before.end} and {after.start}"


def _ms(time: str) -> int:
    return int(datetime.fromisoformat(time).timestamp() * 1000)
