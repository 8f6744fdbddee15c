"""Evaluate a cron expression in its time zone: the last time at or before now, and the next.

This is the only module that uses the cron library. It accepts five fields, as in `crontab(5)`, or @hourly, @daily,
@weekly, @monthly and @yearly. Daylight saving works as in Debian's cron: a skipped time fires right after the gap, a
repeated time fires once, and expressions with `*` in minutes or hours follow real time.

Times that were due under a previous expression, or while the schedule was suspended, do not count as missed.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from matriarch.api.backup.schedule import BackupSchedule, BackupScheduleSpec
from matriarch.api.cluster import defaults
from matriarch.common.errors import Refused
from matriarch.decide.backup.chain import MAX_INCREMENTS
from matriarch.decide.cron import NEVER, ScheduledTimes
from matriarch.decide.objects import parse_time

MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def read(line: str, zone: str | None, now: datetime) -> tuple[ScheduledTimes, str | None]:
    """Return the times of `line` around `now`, or NEVER and the reason why it is invalid. The default zone is UTC."""
    try:
        return run_times(line, zone or "UTC", now), None
    except Refused as error:
        return NEVER, str(error)


def run_times(line: str, zone: str, now: datetime) -> ScheduledTimes:
    """Return the last and next times of `line` around `now`, all in UTC. Both are None if no date matches.

    Raises Refused with an explanation if the expression or the time zone is invalid.
    """
    place = _zone(zone)
    expression = _expression(line)
    local = now.astimezone(place)
    try:
        following = _next_run_after(expression, local)
        return ScheduledTimes(last=_at_or_before(expression, local), next=following)
    except CronSimError as error:
        if "day-of-month" in str(error) and _readable_in_some_month(expression, now):
            return NEVER
        raise Refused(
            f"The cron expression {line!r} is invalid ({str(error)[0].lower()}{str(error)[1:]}). Use five "
            "fields: minute, hour, day of month, month, day of week, for example `0 2 * * *`.",
            reason="InvalidSchedule",
        ) from error


def days_of(count: int, line: str, zone: str, now: datetime) -> int:
    """Estimate how many days `count` runs span, from the next few runs. Return 0 if no date matches."""
    begin = end = run_times(line, zone, now).last or now
    samples = min(count, 8)
    for _ in range(samples):
        following = run_times(line, zone, end).next
        if following is None:
            break
        end = following
    return round((end - begin) / timedelta(days=1) * count / samples) if samples else 0


def _expression(line: str) -> str:
    text = " ".join(line.split())
    if text.startswith("@"):
        if text.lower() not in MACROS:
            raise Refused(
                f"The cron expression {line!r} is not a known macro. Use five fields or one of {', '.join(MACROS)}.",
                reason="InvalidSchedule",
            )
        return MACROS[text.lower()]
    if len(text.split(" ")) != 5:
        hint = " Remove the seconds field." if len(text.split(" ")) == 6 else ""
        raise Refused(
            f"The cron expression {line!r} has {len(text.split())} fields instead of five (minute, hour, day "
            f"of month, month, day of week), for example `0 2 * * *`.{hint}",
            reason="InvalidSchedule",
        )
    return text


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (KeyError, OSError, ValueError) as error:  # an unknown name, a directory of zones, or a path
        raise Refused(
            f"The time zone {name!r} is unknown. Use an IANA name, for example `UTC` or `Europe/Berlin`.",
            reason="InvalidTimeZone",
        ) from error


def _next_run_after(expression: str, local: datetime) -> datetime | None:
    """Return the first scheduled time after `local`.

    The library counts a repeated wall-clock time once. During the second pass of a repeated hour it may return a time
    from the first pass, so such results are skipped.
    """
    for time in CronSim(expression, local):
        if time.astimezone(UTC) > local.astimezone(UTC):
            return time.astimezone(UTC)
    return None


def _at_or_before(expression: str, local: datetime) -> datetime | None:
    """Return the last scheduled time at or before `local`.

    In reverse, the library misses times that daylight saving skipped. The reverse search therefore only finds a
    starting point for a forward search.
    """
    backwards = CronSim(expression, local + timedelta(seconds=1), reverse=True)
    start = next(backwards, None)
    while start is not None and start.astimezone(UTC) > local.astimezone(UTC):
        start = next(backwards, None)
    if start is None:
        return None
    newest = start
    for time in CronSim(expression, start):
        if time.astimezone(UTC) > local.astimezone(UTC):
            break
        newest = time
    return newest.astimezone(UTC)


def _readable_in_some_month(expression: str, now: datetime) -> bool:
    """Return whether the expression is valid apart from its month.

    The library rejects February 30 as a bad day. Each field is valid, though, so such an expression simply never fires.
    """
    minute, hour, day, _, weekday = expression.split()
    try:
        CronSim(f"{minute} {hour} {day} * {weekday}", now)
    except CronSimError:
        return False
    return True


def timing(schedule: BackupSchedule, line: str) -> str:
    """Return the normalized expression and time zone, which the status records in order to detect a change."""
    return f"{' '.join(line.split())} {schedule.spec.time_zone or 'UTC'}"


def changed_at(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """Return when a change of the backup cron expression was last observed, or None if it never changed."""
    status = schedule.status
    return _since(timing(schedule, schedule.spec.cron), status.timing, status.since, now)


def drill_changed_at(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """Return since when the current drill cron expression has applied, or None if it has not been recorded yet."""
    status = schedule.status.drill
    drill = schedule.spec.drill
    if status is None or drill is None:
        return None
    return _since(timing(schedule, drill.cron), status.timing, status.since, now)


def _since(present: str, remembered: str | None, since: str | None, now: datetime) -> datetime | None:
    return parse_time(since) if remembered in (None, present) else now


def resumed_at(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """Return when the last suspension ended, which is when the controller saw that the spec had lifted it."""
    suspended = next((c for c in schedule.status.conditions if c.type == "Suspended"), None)
    if suspended is None:
        return None
    return now if suspended.status == "True" else parse_time(suspended.last_transition_time)


def counts_from(schedule: BackupSchedule, now: datetime) -> datetime:
    """Return the time before which no run counts as missed."""
    created_at = parse_time(schedule.metadata.creation_timestamp)
    assert created_at is not None
    # Ignore a recorded time in the future, which comes from a clock that has since been corrected.
    return max(
        [created_at, *(t for t in (changed_at(schedule, now), resumed_at(schedule, now)) if t is not None and t <= now)]
    )


def kept_days(spec: BackupScheduleSpec, now: datetime, *, least_count: int = 0) -> int:
    """Estimate for how many days a backup must be kept.

    This is the span of the retention rules plus the span of one chain, because a full backup stays as long as its last
    incremental backup.
    """
    rules = defaults.retention(spec)
    zone = spec.time_zone or "UTC"
    increments = 0 if spec.incremental is None else spec.incremental.max_increments or MAX_INCREMENTS
    try:
        by_count, chain = (days_of(n, spec.cron, zone, now) for n in (max(rules.count or 0, least_count), increments))
    except Refused:
        by_count = chain = 0  # an invalid cron expression is reported elsewhere
    return max(defaults.kept_days(rules), by_count) + chain
