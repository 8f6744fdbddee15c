"""The declaration of a clean-up: which rows of which table have expired. Pure."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

from matriarch.common.errors import Refused
from matriarch.common.records import Record
from matriarch.common.time_columns import PAST_COLUMN, means_expiry
from matriarch.decide.epoch_units import Unit

MAX_DAYS = 36_500

_RULE = re.compile(r"(?:([^.]+)\.)?([^.]+)\.([^.:]+)(?::([0-9]{1,5})d?)?((?::(?:unit|zone)=[^.:=]+)*)")


class Cleanup(Record, kw_only=True):
    """Jobs receive this in their task, so the field names are JSON keys."""

    table: str
    column: str
    # None: the user stated no age.
    older_than_days: int | None = None
    schema: str | None = None  # None: the search path
    database: str | None = None  # None: the application's
    task: str = "cleanup"  # or old-data
    unit: Unit | None = None  # of numbers
    time_zone: str | None = None  # of times without an offset

    @property
    def label(self) -> str:
        return ".".join(part for part in (self.database, self.schema, self.table) if part)

    @property
    def lacks_age(self) -> bool:
        """Neither the rule nor the column's name shows that every row in the past may be deleted."""
        return self.older_than_days is None and not means_expiry(self.column)

    def cutoff(self, now: datetime) -> datetime:
        """Return the time before which rows are deleted."""
        return now.astimezone(UTC) - timedelta(days=self.older_than_days or 0)


def find_zone(name: str) -> tzinfo | None:
    try:
        return UTC if name.upper() == "UTC" else ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        return None


def require_zone(name: str) -> tzinfo:
    """Raises Refused (BadSpec)."""
    if (zone := find_zone(name)) is None:
        message = f"The time zone {name!r} is unknown. Use UTC or an IANA name, such as Europe/Berlin."
        raise Refused(message, reason="BadSpec")
    return zone


def parse_cleanup(text: str) -> Cleanup:
    """Read `[SCHEMA.]TABLE.COLUMN[:DAYS][:unit=UNIT][:zone=ZONE]`. Raises Refused (BadSpec)."""
    match = _RULE.fullmatch(text.strip())
    options = dict(option.split("=") for option in match[5].split(":")[1:]) if match else {}
    if match is None or int(match[4] or 0) > MAX_DAYS or len(options) != match[5].count(":"):
        message = (
            f"Cannot read the clean-up {text!r}. Use TABLE.COLUMN[:DAYS][:unit=UNIT][:zone=ZONE], as in "
            "Session.expires, Log.createdAt:90d or sessions.last_activity:30d:unit=seconds."
        )
        raise Refused(message, reason="BadSpec")
    schema, table, column = (name and name.strip('"') for name in match.groups()[:3])
    if match[4] is None and re.search(PAST_COLUMN, column):
        example = f"{match.string[: match.end(3)]}:90d{match[5]}"
        raise Refused(f"{text} would delete every row. Add how many days to keep, as in {example}.", reason="BadSpec")
    if options.get("unit") not in (None, *Unit):
        raise Refused(f"The unit of {text} must be one of {', '.join(Unit)}.", reason="BadSpec")
    if "zone" in options:
        require_zone(options["zone"])
    return Cleanup(
        schema=schema,
        table=table,
        column=column,
        older_than_days=None if match[4] is None else int(match[4]),
        unit=Unit(options["unit"]) if "unit" in options else None,
        time_zone=options.get("zone"),
    )
