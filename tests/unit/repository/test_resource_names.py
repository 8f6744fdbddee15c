"""Test how `matriarch restore --backup` and the REST API resolve a reference to a Backup resource."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.decide.backup.choice import SourceCluster
from matriarch.decide.backup.record import BackupRecord
from matriarch.repository import names
from matriarch.repository.names import BackupName
from matriarch.repository.resource_names import find_resource


def record(name: str, file: str, phase: str = "Complete") -> BackupRecord:
    return BackupRecord(name=name, phase=phase, file=file)


def find_backup(reference: str, records: Iterable[BackupRecord]) -> BackupRecord:
    return find_resource(reference, list(records), None, SourceCluster()).backup


NIGHTLY = record("nightly-20240115123456", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
BEFORE = record("before-release", "backup-2024-01-15T18:00:00.000Z-k3aaaaaaaa.sql")
RUNNING = record("running", "backup-2024-01-16T02:00:00.000Z-zzzzzzzzzz.sql", "Running")
NEW = BackupRecord.parse({"metadata": {"name": "new"}})
ALL = [NIGHTLY, BEFORE, RUNNING, NEW]


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        pytest.param("nightly-20240115123456", NIGHTLY, id="the resource"),
        pytest.param("backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc", NIGHTLY, id="the file"),
        pytest.param("backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4", NIGHTLY, id="without extensions"),
        pytest.param("k3vq7m2xw4", NIGHTLY, id="the id"),
        pytest.param("backup-2024-01-15-123456", NIGHTLY, id="day and time"),
        pytest.param("backup-2024-01-15-k3a", BEFORE, id="day and start of the id"),
        pytest.param("latest", BEFORE, id="the newest complete one"),
        pytest.param("running", RUNNING, id="resource name in any phase, because a Restore waits for it"),
        pytest.param("new", NEW, id="resource name without a status"),
    ],
)
def test_every_form_finds_its_resource(reference: str, expected: BackupRecord) -> None:
    assert find_backup(reference, ALL) is expected


@pytest.mark.parametrize(
    ("reference", "records", "reason", "message"),
    [
        pytest.param(
            "backup-2024-01-15-k3", ALL, "BackupAmbiguous", "k3vq7m2xw4, .*k3aaaaaaaa", id="both matches are listed"
        ),
        pytest.param("zzzzzzzzzz", ALL, "BackupNotFound", "the newest is .*k3aaaaaaaa", id="not complete"),
        pytest.param("latest", [RUNNING, NEW], "BackupNotFound", "no good Backup", id="none is complete"),
        pytest.param("other", [], "BackupNotFound", "no Backup other", id="none at all"),
    ],
)
def test_ambiguous_or_unknown_reference_is_refused(
    reference: str, records: list[BackupRecord], reason: str, message: str
) -> None:
    with pytest.raises(Refused, match=message) as error:
        find_backup(reference, records)
    assert error.value.reason == reason


NAMES = st.builds(
    BackupName,
    st.datetimes(datetime(2024, 1, 15), datetime(2024, 1, 16)).map(lambda t: t.replace(tzinfo=UTC, microsecond=0)),  # noqa: DTZ001
    st.text("ab2", min_size=6, max_size=7),
)


@given(st.lists(NAMES, min_size=1, max_size=8, unique=True), st.data())
def test_a_short_form_names_one_backup_or_is_refused(backups: list[BackupName], data: st.DataObject) -> None:
    """For any set of backups, a short form resolves only if exactly one backup of that day matches."""
    records = {str(name): record(f"r{number}", str(name)) for number, name in enumerate(backups)}
    target = data.draw(st.sampled_from(backups))
    rest = data.draw(st.sampled_from([target.id, f"{target.started:%H%M%S}"]))
    short = f"backup-{target.started:%Y-%m-%d}-{rest[: data.draw(st.integers(1, len(rest)))]}"
    part = short.removeprefix(f"backup-{target.started:%Y-%m-%d}-")
    matches = [
        name
        for name in backups
        if name.started.date() == target.started.date()
        and (name.id.startswith(part) or f"{name.started:%H%M%S}".startswith(part))
    ]
    if len(matches) == 1:
        assert names.parse(find_backup(short, records.values()).file) == target
    else:
        with pytest.raises(Refused, match=f"matches {len(matches)} backups"):
            find_backup(short, records.values())
