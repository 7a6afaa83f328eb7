"""When the ticks of cron expressions and intervals are."""

from datetime import datetime

import pytest

from logmq.broker.schedules.timing import Cron, Interval, timing_of
from logmq.errors import InvalidSchedule


def ms(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp() * 1000)


@pytest.mark.parametrize(
    ("zone", "expression", "ticks"),
    [
        ("Europe/Berlin", "30 2 * * *", ["2027-03-27 02:30+01", "2027-03-28 03:00+02", "2027-03-29 02:30+02"]),
        ("Europe/Berlin", "30 2 * * *", ["2027-10-30 02:30+02", "2027-10-31 02:30+02", "2027-11-01 02:30+01"]),
        ("Europe/Berlin", "0 * * * *", ["2027-10-31 01:00+02", "2027-10-31 02:00+02", "2027-10-31 02:00+01"]),
        ("America/Havana", "0 0 * * *", ["2027-03-13 00:00-05", "2027-03-14 01:00-04", "2027-03-15 00:00-04"]),
        ("UTC", "0 0 29 2 *", ["2028-02-29 00:00Z", "2032-02-29 00:00Z", "2036-02-29 00:00Z"]),
    ],
)
def test_daylight_saving_time_neither_skips_nor_doubles_a_tick(zone: str, expression: str, ticks: list[str]) -> None:
    """From any moment between two ticks, the next and the latest one are the same."""
    cron, (first, second, third) = Cron(expression, zone), map(ms, ticks)
    assert (cron.after(first), cron.after(second)) == (second, third)
    for now in (second, second + 1, second + 40 * 60_000, third - 1):
        assert (cron.after(now), cron.latest(first, now), cron.latest(second, now)) == (third, second, second)


@pytest.mark.parametrize(
    ("expression", "days_and_hours"),
    [
        ("@hourly", ["2027-01-01 01", "2027-01-01 02"]),
        *[(name, ["2027-01-02 00", "2027-01-03 00"]) for name in ("@daily", "@midnight", "@DAILY")],
        ("@weekly", ["2027-01-03 00", "2027-01-10 00"]),
        ("@monthly", ["2027-02-01 00", "2027-03-01 00"]),
        *[(name, ["2028-01-01 00", "2029-01-01 00"]) for name in ("@yearly", "@annually")],
        ("0 0 * * SAT-SUN", ["2027-01-02 00", "2027-01-03 00", "2027-01-09 00"]),
        ("0 0 * * tue,sat-sun", ["2027-01-02 00", "2027-01-03 00", "2027-01-05 00"]),
        ("0 0 * * MON-SUN", ["2027-01-02 00", "2027-01-03 00", "2027-01-04 00"]),
        ("0 0 * * SUN-SUN", ["2027-01-03 00", "2027-01-10 00"]),
        ("*/60 */24 * * *", ["2027-01-02 00", "2027-01-03 00"]),
    ],
)
def test_shorthands_and_ranges_that_end_on_sunday(expression: str, days_and_hours: list[str]) -> None:
    timing, time_ms = timing_of(expression, None, None), ms("2027-01-01 00:00Z")  # a Friday
    for expected in days_and_hours:
        time_ms = timing.after(time_ms)
        assert time_ms == ms(f"{expected}:00Z")


def test_missed_ticks_are_replaced_by_the_latest() -> None:
    now = ms("2037-06-01 12:00:30Z")
    assert Cron("* * * * *", "UTC").latest(ms("2027-01-01 00:00Z"), now) == ms("2037-06-01 12:00Z")
    assert Interval(1000).latest(250, now) == now - 750


@pytest.mark.parametrize(
    ("arguments", "field", "words"),
    [
        (("every day", None, None), "cron", "must have five fields"),
        (("* * * * * *", None, None), "cron", "must have five fields"),
        (("61 * * * *", None, None), "cron", "bad minute"),
        (("0 0 31 2 *", None, None), "cron", "bad day-of-month"),
        (("0 0 */20 * 1#2", None, None), "cron", "never matches"),
        (("1," * 300 + "1 * * * *", None, None), "cron", "longer than"),
        *[(("0 3 * * *", zone, None), "timezone", "unknown time zone") for zone in ("Mars/Olympus", "Europe", "")],
        *[(("0 3 * * *", zone, None), "timezone", "unknown time zone") for zone in ("../UTC", "localtime", "zone.tab")],
        (("0 3 * * *", "posixrules", None), "timezone", "unknown time zone"),
        (("@reboot", None, None), "cron", "or be one of @hourly"),
        (("*/90 * * * *", None, None), "cron", "step 90 .* minute .* every"),
        (("0 1,2-20/25 * * *", None, None), "cron", "step 25 .* hour .* every"),
        ((None, None, 999), "every_ms", "at least 1 second, not 999 ms"),
        ((None, "UTC", 1000), "timezone", "only to a cron expression"),
        ((None, None, None), "cron", "either"),
        (("0 3 * * *", None, 1000), "cron", "not both"),
    ],
)
def test_invalid_timings_are_explained(arguments: tuple, field: str, words: str) -> None:
    with pytest.raises(InvalidSchedule, match=words) as caught:
        timing_of(*arguments).after(ms("2027-01-01 00:00Z"))
    assert caught.value.field == field
