"""Test the required format of backup names, and every form in which a user can refer to a backup."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.repository import names
from matriarch.repository.names import BackupCandidate, BackupName, find

A = BackupName(datetime(2024, 1, 15, 2, 0, 0, tzinfo=UTC), "abc234defg")
B = BackupName(datetime(2024, 1, 15, 12, 34, 56, 789000, tzinfo=UTC), "k3vq7m2xw4")
C = BackupName(datetime(2024, 1, 16, 2, 0, 0, tzinfo=UTC), "zzzzzzzzzz")
ALL = [BackupCandidate(B, "nightly"), BackupCandidate(A, None), BackupCandidate(C, "by-hand")]


def test_name_has_the_required_format() -> None:
    assert A.file(compressed=True, encrypted=True) == "backup-2024-01-15T02:00:00.000Z-abc234defg.sql.gz.enc"
    assert B.file(compressed=False, encrypted=False) == "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql"
    zone = timezone(timedelta(hours=2))
    assert str(BackupName(datetime(2024, 1, 15, 4, 0, tzinfo=zone), "abc234defg")) == str(A)


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        pytest.param("backup-2024-01-15T02:00:00.000Z-abc234defg.sql.gz.enc", A, id="the file"),
        pytest.param("backup-2024-01-15T02:00:00.000Z-abc234defg.sql", A, id="with other extensions"),
        pytest.param("backup-2024-01-15T02:00:00.000Z-abc234defg", A, id="without extensions"),
        pytest.param("backup-2024-01-15T02%3A00%3A00.000Z-abc234defg", A, id="percent-encoded file name"),
        pytest.param("k3vq7m2xw4", B, id="the id"),
        pytest.param("nightly", B, id="the resource"),
        pytest.param("backup-2024-01-15-k3v", B, id="day and start of the id"),
        pytest.param("backup-2024-01-15-123456", B, id="day and time"),
        pytest.param("backup-2024-01-15-0200", A, id="day and start of the time"),
        pytest.param("latest", C, id="latest"),
    ],
)
def test_every_reference_form_finds_the_backup(reference: str, expected: BackupName) -> None:
    assert find(reference, ALL) == expected


@pytest.mark.parametrize(
    ("reference", "reason"),
    [
        pytest.param("backup-2024-01-15-", "BackupNotFound", id="an empty suffix"),
        pytest.param("backup-2024-01-17-02", "BackupNotFound", id="another day"),
        pytest.param("backup-2024-02-31T02:00:00.000Z-abc234defg", "BackupNotFound", id="no such day"),
        pytest.param("abc", "BackupNotFound", id="ID prefix without a day"),
        pytest.param("", "BackupNotFound", id="nothing"),
        pytest.param("../owner.json", "BackupNotFound", id="a path"),
    ],
)
def test_unknown_reference_is_refused(reference: str, reason: str) -> None:
    with pytest.raises(Refused) as error:
        find(reference, ALL)
    assert error.value.reason == reason


def test_ambiguous_reference_is_refused() -> None:
    twin = BackupName(B.started, "k3vqqqqqqq")
    with pytest.raises(Refused, match="matches 2 backups") as error:
        find("backup-2024-01-15-k3v", [*ALL, BackupCandidate(twin, None)])
    assert error.value.reason == "BackupAmbiguous"
    with pytest.raises(Refused, match="no complete backup"):
        find("latest", [])


@given(st.datetimes(datetime(1970, 1, 1), datetime(2200, 1, 1)), st.booleans(), st.booleans())  # noqa: DTZ001 - given its zone below
def test_name_round_trips_through_parse(timestamp: datetime, compressed: bool, encrypted: bool) -> None:
    started = timestamp.replace(tzinfo=UTC, microsecond=timestamp.microsecond // 1000 * 1000)
    name = BackupName(started, names.new_id())
    assert names.parse(name.file(compressed=compressed, encrypted=encrypted)) == name
    assert find(name.id, [BackupCandidate(name, None), *ALL]) == name


@pytest.mark.parametrize("day", ["backup-2024-01-15", "2024-01-15"])
def test_ambiguous_day_lists_the_candidates(day: str) -> None:
    first, second, other = (
        BackupName(datetime(2024, 1, 15, tzinfo=UTC) + timedelta(hours=hours), names.new_id()) for hours in (2, 9, 26)
    )
    with pytest.raises(Refused) as error:
        find(day, [BackupCandidate(name, None) for name in (first, second, other)])
    assert error.value.reason == "BackupAmbiguous"
    assert [str(name) in str(error.value) for name in (first, second, other)] == [True, True, False]
    assert find(day, [BackupCandidate(first, None), BackupCandidate(other, None)]) == first
