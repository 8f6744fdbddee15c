"""How a clean-up rule is read, sent to a Job, and applied to single values."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import msgspec
import pytest

from matriarch.common.errors import Refused
from matriarch.common.records import without_defaults
from matriarch.decide.epoch_units import Unit
from matriarch.decide.maintenance.cleanup import Cleanup, parse_cleanup
from matriarch.decide.maintenance.expiry import RowState, classify, plan_expiry

NOW = datetime(2026, 6, 3, 6, tzinfo=UTC)


def test_a_rule_with_every_part():
    rule = parse_cleanup('app."Log".createdAt:90d:zone=Etc/GMT+5:unit=seconds')
    assert rule == Cleanup(
        schema="app", table="Log", column="createdAt", older_than_days=90, unit=Unit.SECONDS, time_zone="Etc/GMT+5"
    )
    assert msgspec.convert(msgspec.to_builtins(rule), Cleanup) == rule


@pytest.mark.parametrize("ending", [":unit=weeks", ":zone=Berlin", ":zone=/etc", ":zone=UTC:zone=UTC", ":UTC", ":-1"])
def test_a_bad_option_is_refused(ending):
    with pytest.raises(Refused):
        parse_cleanup(f"t.expires{ending}")


def test_an_age_of_zero_differs_from_none():
    without_age = {"table": "log", "column": "at"}
    assert without_defaults(parse_cleanup("log.at")) == without_age
    assert without_defaults(parse_cleanup("log.at:0")) == {**without_age, "older_than_days": 0}
    assert msgspec.convert(without_age, Cleanup).lacks_age
    assert not msgspec.convert({**without_age, "older_than_days": 0}, Cleanup).lacks_age


def test_only_names_that_mean_expiry_or_deletion_need_no_age():
    expiry = ["expires", "expire_date", "refreshTokenExpiresAt", "EXPIRY_TIME", "validUntil", "deleted_at", "expiresat"]
    other = ["timestamp", "last_activity", "exported_at", "expiry_checked_at", "undeleted_at", "invalid_to", "datum"]
    expiry += ["not_after", "notification_expires_at", "scheduled_for_deletion_at"]
    other += ["last_purged_at", "not_deleted_at", "notified_of_expiry_at", "checkedForDeletionAt"]
    assert [name for name in expiry + other if Cleanup(table="t", column=name).lacks_age] == other


@pytest.mark.parametrize(
    ("options", "value", "state"),
    [
        ("", 253402300799, RowState.UNKNOWN_UNIT),  # the year 9999 in seconds
        ("", 900_000_000.5, RowState.UNKNOWN_UNIT),  # 2029 in Core Data
        ("", 640_000_000_000_000_000, RowState.UNKNOWN_UNIT),  # 2029 in .NET ticks
        ("", 2**63 - 1, RowState.LIVE),
        (":unit=seconds", 253402300799, RowState.LIVE),
        (":unit=seconds", 0, RowState.UNKNOWN_UNIT),
        (":unit=seconds", 1_700_000_000_000, RowState.UNKNOWN_UNIT),
        (":unit=milliseconds", 1_900_000_000, RowState.UNKNOWN_UNIT),
        ("", "2026-06-02 17:59:59", RowState.EXPIRED),
        ("", "2026-06-02 18:00:00", RowState.UNKNOWN_ZONE),
        ("", "2026-06-03 19:59:59", RowState.UNKNOWN_ZONE),
        ("", "2026-06-03 20:00:00", RowState.LIVE),
        ("", "2026-06-02", RowState.UNKNOWN_ZONE),
        (":zone=UTC", "2026-06-02", RowState.EXPIRED),
        (":zone=UTC", "2026-06-03", RowState.LIVE),
        ("", "9999-12-31T23:59:59-08:00", RowState.LIVE),
        ("", "0000-00-00 00:00:00", RowState.UNREADABLE),
        ("", "2026-06-03 01:00:00 PDT", RowState.UNREADABLE),
    ],
)
def test_the_state_of_a_value(options, value, state):
    assert classify(plan_expiry(parse_cleanup(f"t.expires{options}"), NOW), value) is state


@pytest.mark.parametrize("change", ["2026-03-29T01:00Z", "2026-10-25T01:00Z"])
def test_a_clock_change_expires_no_live_row_and_hides_no_expired_one(change):
    times = [datetime.fromisoformat(change) + timedelta(minutes=minutes) for minutes in range(-240, 240, 10)]
    for now in times:
        expiry = plan_expiry(parse_cleanup("t.expires:zone=Europe/Berlin"), now)
        for time in times:
            state = classify(expiry, f"{time.astimezone(ZoneInfo('Europe/Berlin')):%Y-%m-%d %H:%M}")
            assert state is not (RowState.LIVE if time < now else RowState.EXPIRED)
