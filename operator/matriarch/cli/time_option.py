"""Read the time of an option such as --target-time or --since, as people type or paste it."""

from __future__ import annotations

import contextlib
import re
from datetime import UTC, datetime, timedelta, tzinfo

from matriarch.common.console import printable
from matriarch.common.errors import Refused
from matriarch.common.typed_time import to_rfc3339
from matriarch.common.units import parse_duration

_UNIT_WORD = re.compile(r"(second|sec|minute|min|hour|hr|day)s?\b")
_ZONE = re.compile(r"(?<=[\d ])(?!AM|PM)([A-Z]{1,5}|[+-]\d\d(?::?\d\d)?)(?=( \d{4})?$)")
_TIME_OF_DAY = re.compile(r"(?:(?P<day>TODAY|YESTERDAY) )?(?P<hour>\d\d?)(?P<rest>:[\d:.]+)")
_FORMATS = (  # without their zones
    "%a %b %d %H:%M:%S %Y",  # date, git log
    "%a %b %d %I:%M:%S %p %Y",  # date in en_US
    "%a %d %b %H:%M:%S %Y",  # date in en_GB
    "%a %Y-%m-%d %H:%M:%S",  # systemctl status
    "%d/%b/%Y:%H:%M:%S",  # access logs
)


def parse_time_option(text: str, now: datetime, flag: str, *, keep_zone: bool = False) -> datetime:
    """Return the time, by default in UTC. Raises Refused (Usage).

    A missing zone is never guessed: Matriarch prints UTC, and the user's clock may differ from this machine's.
    """
    cleaned = " ".join(text.strip().strip("\"'").split()).upper()
    with contextlib.suppress(ValueError, OverflowError):
        if (age := _parse_age(cleaned.lower())) is not None:
            return now - age
        time = _parse_with_zone(cleaned, now)
        return time if keep_zone else time.astimezone(UTC)
    try:
        local = _parse_clock(cleaned, now.astimezone()).astimezone()
        message = (
            f"{flag} {printable(text)} has no zone. Add UTC or an offset; in this machine's zone, it is "
            f"{local.isoformat()}."
        )
    except (ValueError, OverflowError):
        message = (
            f"{flag} must be a duration such as 10m or '2 hours ago', or a time with a zone such as "
            f"'2026-03-01 14:05 UTC' or '14:05+01', not {printable(text)}."
        )
    raise Refused(message, reason="Usage")


def _parse_age(text: str) -> timedelta | None:
    if text == "now":
        return timedelta()
    abbreviated = _UNIT_WORD.sub(lambda word: word.group()[0], text.removesuffix(" ago"))
    seconds = parse_duration(re.sub(r"^an? ", "1", abbreviated))
    return None if seconds is None else timedelta(seconds=seconds)


def _parse_with_zone(text: str, now: datetime) -> datetime:
    with contextlib.suppress(ValueError):
        if (time := datetime.fromisoformat(to_rfc3339(text))).tzinfo is not None:
            return time
    if (match := _ZONE.search(text)) is None:
        raise ValueError("no zone")
    clock = text[: match.start()].rstrip() + text[match.end() :]
    if (zone := _fixed_zone(match[1])) is not None:
        return _parse_clock(clock, now.astimezone(zone)).replace(tzinfo=zone)
    # An abbreviation is ambiguous unless it is this machine's own. An hour repeats when summer time ends.
    for fold in (0, 1):
        local = _parse_clock(clock, now.astimezone()).replace(fold=fold).astimezone()
        if local.tzname() == match[1]:
            return local
    raise ValueError("unknown zone")


def _fixed_zone(name: str) -> tzinfo | None:
    if name in ("Z", "UTC", "GMT"):
        return UTC
    return None if name.isalpha() else datetime.fromisoformat(f"2000-01-01T00:00{name}").tzinfo


def _parse_clock(text: str, today: datetime) -> datetime:
    """Return a time without a zone. Raises ValueError."""
    if match := _TIME_OF_DAY.fullmatch(text):
        day = today - timedelta(days=1) if match["day"] == "YESTERDAY" else today
        text = f"{day.date()} {match['hour'].zfill(2)}{match['rest']}"
    for pattern in _FORMATS:
        with contextlib.suppress(ValueError):
            return datetime.strptime(text, pattern)  # noqa: DTZ007 - the caller adds the zone
    if (time := datetime.fromisoformat(text)).tzinfo is not None:
        raise ValueError("two zones")
    return time
