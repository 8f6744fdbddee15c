"""Report the rows that a clean-up keeps, and why. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from matriarch.decide.epoch_units import Unit
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.expiry import RowState
from matriarch.reports.insights import Finding, Severity


def missing_age(cleanup: Cleanup) -> Finding:
    title = f"The clean-up of {cleanup.label} states no age, and the name {cleanup.column} does not mean expiry"
    fix = f"State how many days to keep: {_option(cleanup, 'olderThanDays: 90', days=90)}. 0 deletes every past row."
    return Finding("cleanup-no-age", "warning", f"{cleanup.label}.{cleanup.column}", title, fix)


def ambiguous_rows(cleanup: Cleanup, counts: Counter[RowState]) -> Iterator[Finding]:
    if rows := counts[RowState.UNKNOWN_ZONE]:
        # This is only a hint, because these rows are merely deleted later.
        fix = "A later run deletes them, once they have expired in every possible zone."
        if cleanup.time_zone is None:
            fix += f" To delete them on time, state the zone: {_option(cleanup, 'timeZone: UTC', ':zone=UTC')}."
        cause = f"{cleanup.column} has no time zone, and they may not have expired yet"
        yield _kept_rows_finding("cleanup-time-zone", "info", cleanup, rows, cause, fix)
    if rows := counts[RowState.PLACEHOLDER]:
        cause = f"{cleanup.column} has a date such as 0001-01-01 or 1970-01-01, which often means that it is not set"
        fix = "Store NULL for a row that never expires, and a real time for one that has expired."
        yield _kept_rows_finding("cleanup-placeholder", "warning", cleanup, rows, cause, fix)
    if rows := counts[RowState.DURATION]:
        cause = f"{cleanup.column} is a round number, which may be a duration instead of a time"
        fix = "A clean-up needs a column with the time at which a row expires."
        if cleanup.unit is None:
            fix += f" If this is one, state its unit: {_option(cleanup, 'unit: milliseconds', ':unit=milliseconds')}."
        yield _kept_rows_finding("cleanup-duration", "warning", cleanup, rows, cause, fix)
    fixes = []
    if counts[RowState.UNKNOWN_UNIT] and cleanup.unit is None:
        option = _option(cleanup, "unit: seconds", ":unit=seconds")
        fixes.append(f"If the numbers are times, state their unit ({', '.join(Unit)}): {option}.")
    elif counts[RowState.UNKNOWN_UNIT]:
        fixes.append(f"Check the unit: as {cleanup.unit}, the numbers are before March 1973 or after the year 9999.")
    if counts[RowState.UNREADABLE]:
        fixes.append("Store times as ISO 8601 text or as numbers, and NULL for a row that never expires.")
    if rows := counts[RowState.UNKNOWN_UNIT] + counts[RowState.UNREADABLE]:
        cause = f"{cleanup.column} is not a time in a known format and unit"
        yield _kept_rows_finding("cleanup-unreadable", "warning", cleanup, rows, cause, " ".join(fixes))


def blocked_rows(cleanup: Cleanup, rows: int, error: str | None) -> Finding:
    cause = f"the database rejected their deletion: {error}" if error else "a trigger or a policy skipped them"
    fix = "Clean up the referencing table in an earlier rule, or change the foreign key or trigger that keeps them."
    return _kept_rows_finding("cleanup-blocked", "warning", cleanup, rows, cause, fix)


def hidden_rows(cleanup: Cleanup, owner: str) -> Finding:
    title = f"Row-level security may hide expired rows of {cleanup.label} from the clean-up"
    fix = f"Connect as the table's owner {owner}, or as a role with BYPASSRLS. Leave the policies as they are."
    return Finding("cleanup-filtered", "warning", cleanup.label, title, fix)


def _kept_rows_finding(name: str, severity: Severity, cleanup: Cleanup, rows: int, cause: str, fix: str) -> Finding:
    title = f"{rows:,} {'row' if rows == 1 else 'rows'} of {cleanup.label} kept, because {cause}"
    return Finding(name, severity, cleanup.label, title, fix, evidence={"rows": rows})


def _option(cleanup: Cleanup, field: str, added: str = "", *, days: int | None = None) -> str:
    """Spell a change of the rule for both the command and the resource."""
    days = cleanup.older_than_days if days is None else days
    rule = ".".join(filter(None, (cleanup.schema, cleanup.table, cleanup.column)))
    rule += "" if days is None else f":{days}d"
    rule += "".join(f":{key}={value}" for key, value in (("unit", cleanup.unit), ("zone", cleanup.time_zone)) if value)
    return f"`--cleanup {rule}{added}`, or `{field}` in a MaintenanceSchedule"
