"""Times as people type them, on a machine in Central Europe."""

import time
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.cli.time_option import parse_time_option
from matriarch.common.errors import Refused

NOW = datetime(2026, 3, 1, 14, 5, tzinfo=UTC)


@pytest.fixture(autouse=True)
def central_europe():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def parse(text):
    return parse_time_option(text, NOW, "--since")


@pytest.mark.parametrize(
    ("text", "minutes"),
    [
        ("now", 0),
        ("90s", 1.5),
        ("1h 30m", 90),
        ("1.5H", 90),
        ("5 minutes ago", 5),
        ("5min ago", 5),
        ("an hour ago", 60),
        ("2026-03-01 14:00 UTC", 5),
        ("2026-03-01 15:00:00.000 CET", 5),
        ("14:00 utc", 5),
        ("9:00-05", 5),
        ("03:00 +13:00", 5),  # It is already 2 March there.
        ("yesterday 15:05 CET", 24 * 60),
        ("Sun Mar  1 15:00:00 CET 2026", 5),
        ("Sun Mar  1 02:00:00 PM UTC 2026", 5),
        ("Sun  1 Mar 14:00:00 GMT 2026", 5),
        ("Sun Mar 1 15:00:00 2026 +0100", 5),
        ("Sun 2026-03-01 15:00:00 CET", 5),
        ("01/Mar/2026:14:00:00 +0000", 5),
    ],
)
def test_time_is_read(text, minutes):
    assert parse(text) == NOW - timedelta(minutes=minutes)


def test_abbreviation_selects_one_of_a_repeated_hour():
    assert parse("2025-10-26 02:30 CET") - parse("2025-10-26 02:30 CEST") == timedelta(hours=1)


@pytest.mark.parametrize(
    "text",
    ["", "10", "-5m", "1 month ago", "yesterday", "99999999999d", "2026-03-01", "14:00 IST", "25:00Z", "2:00 PM"],
)
def test_unclear_time_is_refused(text):
    with pytest.raises(Refused):
        parse(text)


@pytest.mark.parametrize("text", ["14:00", "2026-03-01 14:00"])
def test_missing_zone_is_refused_with_the_local_reading(text):
    with pytest.raises(Refused, match=r"2026-03-01T14:00:00\+01:00"):
        parse(text)
