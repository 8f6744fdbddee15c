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

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.common.errors import Refused
from matriarch.controller.backup.status import parse_time
from matriarch.decide.cron import NEVER, Fires

MACROS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def read(line: str, zone: str | None, now: datetime) -> tuple[Fires, str | None]:
    """Return the times of `line` around `now`, or NEVER and the reason why it is invalid. The default zone is UTC."""
    try:
        return fires(line, zone or "UTC", now), None
    except Refused as error:
        return NEVER, str(error)


def fires(line: str, zone: str, now: datetime) -> Fires:
    """The times of `line` around `now` (UTC in, UTC out); both None for a line that no date matches.

    Raises Refused with a sentence for a line or a zone that cannot be read.
    """
    place = _zone(zone)
    expression = _expression(line)
    local = now.astimezone(place)
    try:
        following = _after(expression, local)
        return Fires(last=_at_or_before(expression, local), next=following)
    except CronSimError as error:
        if "day-of-month" in str(error) and _readable_in_some_month(expression, now):
            return NEVER
        raise Refused(
            f"The cron line {line!r} cannot be read ({str(error)[0].lower()}{str(error)[1:]}). "
            "Use five fields: minute, hour, day of month, month, day of week, for example `0 2 * * *`.",
            reason="InvalidSchedule",
        ) from error


def days_of(count: int, line: str, zone: str, now: datetime) -> int:
    """Over about how many days `count` runs reach, by the next few; 0 for a line that no date matches."""
    begin = end = fires(line, zone, now).last or now
    looked = min(count, 8)
    for _ in range(looked):
        following = fires(line, zone, end).next
        if following is None:
            break
        end = following
    return round((end - begin) / timedelta(days=1) * count / looked) if looked else 0


def _expression(line: str) -> str:
    text = " ".join(line.split())
    if text.startswith("@"):
        if text.lower() not in MACROS:
            raise Refused(
                f"The cron line {line!r} is not known. Use five fields or one of {', '.join(MACROS)}.",
                reason="InvalidSchedule",
            )
        return MACROS[text.lower()]
    if len(text.split(" ")) != 5:
        hint = " Leave out the seconds." if len(text.split(" ")) == 6 else ""
        raise Refused(
            f"The cron line {line!r} has {len(text.split())} fields instead of five (minute, hour, day of month, "
            f"month, day of week), for example `0 2 * * *`.{hint}",
            reason="InvalidSchedule",
        )
    return text


def _zone(name: str) -> ZoneInfo:
    try:
        return ZoneInfo(name)
    except (KeyError, OSError, ValueError) as error:  # no such name; a folder of names; a path
        raise Refused(
            f"The time zone {name!r} is not known. Use a name of the IANA list, for example `UTC` or `Europe/Berlin`.",
            reason="InvalidTimeZone",
        ) from error


def _after(expression: str, local: datetime) -> datetime | None:
    """First time after `local`. The library counts wall-clock times that are repeated once, so from within the second
    pass of a repeated hour it may answer with a time of the first: such answers are passed over."""
    for time in CronSim(expression, local):
        if time.astimezone(UTC) > local.astimezone(UTC):
            return time.astimezone(UTC)
    return None


def _at_or_before(expression: str, local: datetime) -> datetime | None:
    """Newest time at or before `local`. Backwards the library passes over times that the clocks skipped, so it only
    finds where to start from, and the way forward from there decides."""
    back = CronSim(expression, local + timedelta(seconds=1), reverse=True)
    start = next(back, None)
    while start is not None and start.astimezone(UTC) > local.astimezone(UTC):
        start = next(back, None)
    if start is None:
        return None
    newest = start
    for time in CronSim(expression, start):
        if time.astimezone(UTC) > local.astimezone(UTC):
            break
        newest = time
    return newest.astimezone(UTC)


def _readable_in_some_month(expression: str, now: datetime) -> bool:
    """The library refuses 30 February as a bad day, though each field is right: such a line never fires."""
    minute, hour, day, _, weekday = expression.split()
    try:
        CronSim(f"{minute} {hour} {day} * {weekday}", now)
    except CronSimError:
        return False
    return True


def timing(schedule: BackupSchedule, line: str) -> str:
    """What a status remembers of a cron line, so that another one is noticed."""
    return f"{' '.join(line.split())} {schedule.spec.time_zone or 'UTC'}"


def timed(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """When the cron line of the backups was last seen to be another one; None: it always was this one."""
    status = schedule.status
    return _since(timing(schedule, schedule.spec.cron), status.timing, status.since, now)


def drill_timed(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """Since when drills are wanted at the times of the present line; None: that is new."""
    status, drill = schedule.status.drill, schedule.spec.drill
    if status is None or drill is None:
        return None
    return _since(timing(schedule, drill.cron), status.timing, status.since, now)


def _since(present: str, remembered: str | None, since: str | None, now: datetime) -> datetime | None:
    return parse_time(since) if remembered in (None, present) else now


def resumed(schedule: BackupSchedule, now: datetime) -> datetime | None:
    """When a suspension ended. It ends at the moment at which it is seen that the spec no longer asks for it."""
    suspended = next((c for c in schedule.status.conditions if c.type == "Suspended"), None)
    if suspended is None:
        return None
    return now if suspended.status == "True" else parse_time(suspended.last_transition_time)


def counts_from(schedule: BackupSchedule, now: datetime) -> datetime:
    """No backup was missed before this."""
    made = parse_time(schedule.metadata.creation_timestamp)
    assert made is not None
    # A remembered time in the future comes from a clock that was since put right.
    return max([made, *(t for t in (timed(schedule, now), resumed(schedule, now)) if t is not None and t <= now)])
