"""When a maintenance window is open, across time zones and daylight saving time."""

from datetime import UTC, date, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.window import closed_until, is_open, latest_opening, next_opening, parse_window


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("now", "expected"),
    [("01:59:59", False), ("02:00:00", True), ("04:59:59", True), ("05:00:00", False)],
)
def test_the_default_window(now, expected):
    assert is_open(parse_window(), utc(f"2026-06-01 {now}")) is expected


@pytest.mark.parametrize(
    ("zone", "start", "now", "expected"),
    [
        ("Europe/Berlin", "02:30", "2026-01-10 12:00", "2026-01-11 01:30"),
        ("Europe/Berlin", "02:30", "2026-07-10 12:00", "2026-07-11 00:30"),
        ("Europe/Berlin", "02:30", "2026-03-28 12:00", "2026-03-29 01:30"),  # skipped: 03:30 by the clock
        ("Europe/Berlin", "02:30", "2026-10-24 12:00", "2026-10-25 00:30"),  # repeated: the first
        ("Europe/Berlin", "02:30", "2026-10-25 00:31", "2026-10-26 01:30"),  # and not the second
        ("Asia/Kolkata", "2:00", "2026-01-10 12:00", "2026-01-10 20:30"),
        ("America/Nuuk", "23:30", "2026-03-29 01:10", "2026-03-29 01:30"),  # skipped into the next day
    ],
)
def test_the_next_opening_follows_the_local_clock(zone, start, now, expected):
    opening = next_opening(parse_window(start, 3, zone), utc(now))
    assert (opening.start, opening.end) == (utc(expected), utc(expected) + timedelta(hours=3))


def test_a_window_that_crosses_midnight_belongs_to_the_day_on_which_it_opens():
    saturday_night = parse_window("23:00", 4, "UTC", ["Saturday"])
    assert is_open(saturday_night, utc("2026-06-07 02:00"))
    assert latest_opening(saturday_night, utc("2026-06-07 02:00")).day == date(2026, 6, 6)
    assert not is_open(saturday_night, utc("2026-06-07 23:30"))


def test_several_windows_are_closed_until_the_first_opens():
    windows = [parse_window("02:00"), parse_window("20:00", 1)]
    assert closed_until(windows, utc("2026-06-01 12:00")) == utc("2026-06-01 20:00")
    assert closed_until(windows, utc("2026-06-01 03:00")) is None
    assert closed_until([], utc("2026-06-01 12:00")) is None


@pytest.mark.parametrize("zone", ["Berlin", "Europe", "../UTC", "/etc/localtime"])
def test_an_unknown_time_zone_is_refused(zone):
    with pytest.raises(Refused) as raised:
        parse_window(time_zone=zone)
    assert raised.value.reason == "InvalidWindow"


@settings(max_examples=100, deadline=None)
@given(
    st.datetimes(datetime(2026, 1, 1), datetime(2028, 1, 1), timezones=st.just(UTC)),  # noqa: DTZ001
    st.sampled_from(["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Pacific/Kiritimati"]),
    st.integers(0, 23),
)
def test_there_is_one_opening_per_day(now, zone, hour):
    window = parse_window(f"{hour}:15", 2, zone)
    latest = latest_opening(window, now)
    following = next_opening(window, now)
    assert latest.start <= now < following.start
    assert following.day - latest.day == timedelta(days=1)
