"""Parses a time as people write it: with its zone, as an age, or as a program printed it."""

import re
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta
from typing import Final

_UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}
_SPELLINGS: Final = re.compile(
    r"(\d+(?:\.\d+)?)\s*"
    r"(s|secs?|seconds?|m|mins?|minutes?|h|hrs?|hours?|d|days?|w|weeks?)(?![a-z])\s*(?:,|and)?\s*"
)
_AGO: Final = re.compile(r"\s*\bago$")
_CLOCK: Final = re.compile(r"\d{1,2}:\d{2}(:\d{2}(\.\d+)?)?")
_HOUR: Final = r"(?:[01]\d|2[0-3])"
_OFFSET: Final = r"[+-](?:0\d|1[0-4])(?::?[0-5]\d)?"
_TIME: Final = rf"{_HOUR}:[0-5]\d(?::[0-5]\d(?:[.,]\d+)?)?(?:Z|{_OFFSET})?"
_ISO: Final = re.compile(
    rf"""\d{{4}}-\d\d-\d\d (?: [T\ _]{_TIME} )?
    | \d{{4}}-\d\d-\d\d T{_HOUR} (?:Z|(?=.{{3}}:){_OFFSET})  # date -Ihours
    | \d{{8}} T{_HOUR}\d\d(?:\d\d(?:[.,]\d+)?)? (?:Z|{_OFFSET})?""",
    re.VERBOSE | re.IGNORECASE,
)
"""`fromisoformat` takes more, and misreads it: 09-15 as an offset, and 14.30 as 0.3 seconds."""
_EXAMPLES: Final = "use a form such as 2026-12-22T10:42:00Z, 10:42+01:00 or '10m ago'"
_WORDS: Final = {"now": "0s", "yesterday": "1d"}
_WEEKDAY: Final = re.compile(r"^(Mon|Tue|Wed|Thu|Fri|Sat|Sun),? ")
_ZONE: Final = re.compile(rf" (?:({_OFFSET})(?: [A-Z]{{3,5}}| [+-]\d+)?|([A-Z]{{3,5}}))\b")
"""An offset or an abbreviation. Go, and so Helm, prints both."""
_PRINTED: Final = tuple(
    date.format(clock)
    for date in ("%b %d {} %Y", "%d %b {} %Y", "%d %b %Y {}", "%Y-%m-%d {}")
    for clock in ("%H:%M:%S", "%H:%M:%S.%f", "%I:%M:%S %p", "%H:%M")
)


def parse_time(text: str, now: datetime) -> datetime:
    """Parse a time or an age. Raises ValueError with a sentence."""
    text = " ".join(text.split())
    if (age := _age(_WORDS.get(text.lower(), text))) is not None:
        try:
            return now - age
        except OverflowError:
            raise ValueError(f"{text} is too far in the past") from None
    if re.fullmatch(r"@\d{1,11}(\.\d+)?", text):
        return datetime.fromtimestamp(float(text[1:]), UTC)
    day, _, clock = text.partition(" ")
    if day.lower() in ("today", "yesterday") and _CLOCK.match(clock):
        try:
            found = parse_time(clock, now)
        except ValueError as error:
            raise ValueError(f"after {day}, {error}") from None
        date = now.astimezone(found.tzinfo).date() - timedelta(days=day.lower() == "yesterday")
        return datetime.combine(date, found.timetz())
    written = re.sub(r"\s*(?:utc|gmt|z)$", "Z", text, flags=re.IGNORECASE)
    written = re.sub(r"\s+([+-]\d{2}:?\d{2})$", r"\1", written)
    if _CLOCK.match(written):
        return _time_of_day(written, now)
    if not _ISO.fullmatch(written):
        return _printed(text, now)
    try:
        found = datetime.fromisoformat(written)
    except ValueError:
        raise _invalid(text) from None
    if found.tzinfo is None:
        local = found.astimezone()
        raise ValueError(_without_zone(text, local.isoformat(), f"{found.isoformat()}Z"))
    return found


def _printed(text: str, now: datetime) -> datetime:
    """A time as date, Helm or the journal print it. Without a zone, they mean this machine's."""
    zone = _ZONE.search(text)
    offset, abbreviation = zone.groups() if zone else ("", "")
    bare = re.sub(r"(\.\d{6})\d+", r"\1", _ZONE.sub("", _WEEKDAY.sub("", text), count=1))
    if (found := _wall_clock(bare, now)) is None:
        raise _invalid(text)
    if _WEEKDAY.match(text) and not text.startswith(found.strftime("%a")):
        raise ValueError(f"{found.date()} is a {found:%A}: check the date in {text!r}")
    if offset or abbreviation in ("UTC", "GMT"):
        return datetime.fromisoformat(found.isoformat() + (offset or "Z"))
    local = {found.replace(fold=fold).astimezone() for fold in (0, 1)}  # two when the clocks change
    meant = [each for each in local if abbreviation in ("", each.tzname())]
    if len(meant) != 1:
        raise ValueError(
            f"the time zone of {text!r} is ambiguous: write {found.isoformat()} followed by its"
            " offset, such as +01:00"
        )
    return meant[0]


def _wall_clock(text: str, now: datetime) -> datetime | None:
    """The journal omits the year: it is the last one in which the day has begun."""
    tomorrow = now.replace(tzinfo=None) + timedelta(days=1)
    for year in ("", f" {tomorrow.year}", f" {tomorrow.year - 1}"):
        for form in _PRINTED:
            with suppress(ValueError):
                found = datetime.strptime(text + year, form)
                if not year or found <= tomorrow:
                    return found
    return None


def _age(text: str) -> timedelta | None:
    """Parse `10m ago`, `1 hour and 30 minutes ago` or `1h30m`; None for anything else."""
    if re.search(r"\d ?M\b", text):  # months to systemd
        return None
    text = _AGO.sub("", text.lower())
    seconds, at = 0.0, 0
    while found := _SPELLINGS.match(text, at):
        seconds += float(found[1]) * _UNITS[found[2][0]]
        at = found.end()
    if not at or at < len(text):
        return None
    try:
        return timedelta(seconds=seconds)
    except OverflowError:
        raise ValueError(f"{text} is too far in the past") from None


def _time_of_day(text: str, now: datetime) -> datetime:
    """The most recent moment with this time of day."""
    text = text if text[1:2] != ":" else f"0{text}"
    if not re.fullmatch(_TIME, text):
        raise _invalid(text)
    found = time.fromisoformat(text)
    if found.tzinfo is None:
        local = datetime.combine(now.date(), found).astimezone()
        raise ValueError(_without_zone(text, local.timetz().isoformat(), f"{text}Z"))
    today = datetime.combine(now.astimezone(found.tzinfo).date(), found)
    return today if today <= now else today - timedelta(days=1)


def _invalid(text: str) -> ValueError:
    return ValueError(f"invalid time {text!r}: {_EXAMPLES}")


def _without_zone(text: str, local: str, universal: str) -> str:
    return (
        f"{text!r} has no time zone: write {local} if it is this machine's time, {universal} if it"
        " is UTC"
    )
