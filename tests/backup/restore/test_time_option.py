"""Times as users type them."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from kvshim.backup.layout.times import format_age
from kvshim.cli.time_option import parse_time
from tests.support.messages import pattern, says, wording

NOW = datetime(2026, 12, 22, 10, 50, tzinfo=UTC)


@pytest.fixture
def in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("10m ago", "10:40:00"),
        ("10m", "10:40:00"),
        ("  10  Minutes   ago ", "10:40:00"),
        ("2 hours ago", "08:50:00"),
        ("1h30m ago", "09:20:00"),
        ("1 hour and 30 minutes ago", "09:20:00"),
        ("90 s ago", "10:48:30"),
        ("0.5h ago", "10:20:00"),
        ("10:42Z", "10:42:00"),
        ("10:42:07.5Z", "10:42:07.500000"),
        ("9:05 UTC", "09:05:00"),
        ("11:42+01:00", "10:42:00"),
        ("2026-12-22T10:42:00Z", "10:42:00"),
        ("2026-12-22 10:42 z", "10:42:00"),
        ("2026-12-22 11:42:30 +0100", "10:42:30"),
        ("20261222T104200Z", "10:42:00"),
        ("20261222T0542-0500", "10:42:00"),
        ("2026-12-22_10:42:00Z", "10:42:00"),
        ("2026-12-22t10:42:00z", "10:42:00"),
        ("2026-12-23T00:42+14", "10:42:00"),
    ],
)
def test_parse_time_of_today(text: str, meant: str) -> None:
    found = parse_time(text, NOW)
    assert found.astimezone(UTC).isoformat() == f"2026-12-22T{meant}+00:00"


def test_parse_time_takes_a_future_time_of_day_for_yesterday() -> None:
    assert parse_time("23:10Z", NOW) == NOW - timedelta(hours=11, minutes=40)
    assert parse_time("1d ago", NOW) == NOW - timedelta(days=1)


@pytest.mark.parametrize(
    ("text", "local", "universal"),
    [
        ("2026-12-22T10:42:00", "2026-12-22T10:42:00+01:00", "2026-12-22T10:42:00Z"),
        ("2026-07-01 10:42", "2026-07-01T10:42:00+02:00", "2026-07-01T10:42:00Z"),
        ("10:42", "10:42:00+01:00", "10:42Z"),
    ],
)
def test_parse_time_without_a_zone_suggests_both_readings(
    in_berlin: None, text: str, local: str, universal: str
) -> None:
    with pytest.raises(ValueError, match=pattern(wording("time.no_zone"))) as refused:
        parse_time(text, NOW)
    assert says(str(refused.value), wording("time.no_zone", local=local))
    assert says(str(refused.value), wording("time.no_zone", universal=f"…{universal}"))
    assert parse_time(local, NOW) < parse_time(universal, NOW)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "last week",
        "10m later",
        "10 parsecs ago",
        "1 month ago",
        "25:99Z",
        "5",
        "ago",
        "-5m ago",
        "6M ago",
        "2026-12-21_09-15",  # from the names of files
        "2026-12-21_09-10",
        "2026-12-21T09-10-00",
        "2026-12-21T09-1000",
        "2026-12-21T0915-10",
        "20261221-0915-10",
        "20261221_091500-01",
        "2026-12-21T09.15.00Z",
        "2026-12-21 14.30 UTC",
        "2026-12-21 14,30 +0100",
        "2026-12-21 14.30",
        "2026-12-21 14:30.15Z",
        "14:30.15Z",
        "14:30:15:20Z",
        "14:30-15:00",
        "2026-12-21 14:30 -15",
        "2026-12-21 14:30+01:75",
        "2026-12-21+01:00",
        "2026-12-32T10:00Z",
        "24:00Z",
    ],
)
def test_parse_time_refusal_gives_examples(text: str) -> None:
    with pytest.raises(
        ValueError, match=pattern(wording("time.invalid", examples=wording("time.examples")))
    ):
        parse_time(text, NOW)


@pytest.mark.parametrize("text", ["9999999999999999d ago", "3000000d ago"])
def test_parse_time_refuses_an_endless_age(text: str) -> None:
    with pytest.raises(ValueError, match=pattern(wording("time.too_early"))):
        parse_time(text, NOW)


def test_format_age_uses_one_unit() -> None:
    now_ms = int(NOW.timestamp() * 1000)
    ages = {5: "5s", 119: "119s", 120: "2m", 7199: "119m", 7200: "2h", 200_000: "2d", -5: "0s"}
    for seconds, shown in ages.items():
        assert format_age(now_ms - seconds * 1000, NOW) == f"{shown} ago"


@pytest.mark.parametrize(
    "text",
    [
        "yesterday",
        "Yesterday 11:50+01:00",
        "@1797850200",
        "Mon Dec 21 10:50:00 UTC 2026",  # date
        "Mon Dec 21 11:50:00 AM CET 2026",
        "Mon 21 Dec 11:50:00 CET 2026",
        "Mon 21 Dec 2026 11:50:00 AM CET",
        "Mon Dec 21 07:50:00 -03 2026",
        "Mon, 21 Dec 2026 05:50:00 -0500",  # kubectl describe
        "2026-12-21 05:50:00.000000123 -0500 EST",  # helm list
        "2026-12-21 10:50:00.000000123 +0000 UTC",
        "2026-12-21 07:50:00 -0300 -03",
        "Mon Dec 21 11:50:00 2026",  # helm history
        "Dec 21 11:50:00",  # journalctl
        "Mon 2026-12-21 11:50:00 CET",  # systemctl status
        "2026-12-21T10:50:00Z",  # kubectl get -o yaml
        "2026-12-21T10:50:00.000000123Z",  # kubectl logs --timestamps
        "2026-12-21T05:50:00.000000123-05:00",  # helm history -o json
        "2026-12-21T11:50:00,000000123+01:00",  # date -Ins
        "2026-12-21T11:50+01:00",  # date -Iminutes
        "2026-12-21T05-05:50",  # date -Ihours
        "2026-12-21 11:50:00+01:00",  # date --rfc-3339=seconds
        "2026-12-21T11:50:00+0100",  # journalctl -o short-iso
        "Dec 21 11:50:00.000000",  # journalctl -o short-precise
        "2026-12-21 10:50:00 AM UTC",
    ],
)
def test_parse_time_as_programs_print_it(in_berlin: None, text: str) -> None:
    assert parse_time(text, NOW) == NOW - timedelta(days=1)


def test_parse_time_without_a_year_is_in_the_past(in_berlin: None) -> None:
    assert parse_time("Dec 31 11:50:00", NOW) == NOW.replace(year=2025, day=31)


@pytest.mark.parametrize("text", ["Mon Dec 21 11:50:00 IST 2026", "Oct 25 02:30:00"])
def test_parse_time_does_not_guess_a_zone(in_berlin: None, text: str) -> None:
    with pytest.raises(ValueError, match="ambiguous"):
        parse_time(text, NOW)


def test_parse_time_refuses_a_weekday_of_another_date() -> None:
    with pytest.raises(ValueError, match=pattern(wording("time.other_weekday", weekday="Monday"))):
        parse_time("Tue Dec 21 10:50:00 UTC 2026", NOW)
