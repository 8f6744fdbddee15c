"""Which Backup resource a person means: for `matriarch restore --from` and for the REST API."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.repository import names
from matriarch.repository.names import BackupName
from matriarch.repository.records import find_backup


def record(name: str, file: str | None, phase: str = "Complete") -> dict[str, Any]:
    return {"metadata": {"name": name}, "status": {"phase": phase, "backupName": file}}


NIGHTLY = record("nightly-20240115123456", "backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc")
BEFORE = record("before-release", "backup-2024-01-15T18:00:00.000Z-k3aaaaaaaa.sql")
RUNNING = record("running", "backup-2024-01-16T02:00:00.000Z-zzzzzzzzzz.sql", "Running")
NEW = {"metadata": {"name": "new"}}
ALL = [NIGHTLY, BEFORE, RUNNING, NEW]


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        pytest.param("nightly-20240115123456", NIGHTLY, id="the resource"),
        pytest.param("backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4.sql.gz.enc", NIGHTLY, id="the file"),
        pytest.param("backup-2024-01-15T12:34:56.789Z-k3vq7m2xw4", NIGHTLY, id="without endings"),
        pytest.param("k3vq7m2xw4", NIGHTLY, id="the id"),
        pytest.param("backup-2024-01-15-123456", NIGHTLY, id="day and time"),
        pytest.param("backup-2024-01-15-k3a", BEFORE, id="day and start of the id"),
        pytest.param("latest", BEFORE, id="the newest complete one"),
        pytest.param("running", RUNNING, id="by its own name whatever its state: a Restore waits for it"),
        pytest.param("new", NEW, id="the same before the operator saw it"),
    ],
)
def test_every_form_finds_its_resource(wanted: str, found: dict[str, Any]) -> None:
    assert find_backup(wanted, ALL) is found


@pytest.mark.parametrize(
    ("wanted", "among", "reason", "said"),
    [
        pytest.param(
            "backup-2024-01-15-k3", ALL, "BackupAmbiguous", "k3vq7m2xw4, .*k3aaaaaaaa", id="two: both are said"
        ),
        pytest.param("zzzzzzzzzz", ALL, "BackupNotFound", "the newest is .*k3aaaaaaaa", id="not complete"),
        pytest.param("latest", [RUNNING, NEW], "BackupNotFound", "no complete Backup", id="none is complete"),
        pytest.param("other", [], "BackupNotFound", "no Backup other", id="none at all"),
    ],
)
def test_nothing_is_guessed(wanted: str, among: list[dict[str, Any]], reason: str, said: str) -> None:
    with pytest.raises(Refused, match=said) as error:
        find_backup(wanted, among)
    assert error.value.reason == reason


NAMES = st.builds(
    BackupName,
    st.datetimes(datetime(2024, 1, 15), datetime(2024, 1, 16)).map(lambda t: t.replace(tzinfo=UTC, microsecond=0)),  # noqa: DTZ001
    st.text("ab2", min_size=6, max_size=7),
)


@given(st.lists(NAMES, min_size=1, max_size=8, unique=True), st.data())
def test_a_short_form_names_one_backup_or_is_refused(several: list[BackupName], data: st.DataObject) -> None:
    """Whatever lies there: what is found is of that day, and nothing else could have been meant."""
    among = {str(name): record(f"r{number}", str(name)) for number, name in enumerate(several)}
    meant = data.draw(st.sampled_from(several))
    rest = data.draw(st.sampled_from([meant.id, f"{meant.started:%H%M%S}"]))
    short = f"backup-{meant.started:%Y-%m-%d}-{rest[: data.draw(st.integers(1, len(rest)))]}"
    part = short.removeprefix(f"backup-{meant.started:%Y-%m-%d}-")
    fitting = [
        name
        for name in several
        if name.started.date() == meant.started.date()
        and (name.id.startswith(part) or f"{name.started:%H%M%S}".startswith(part))
    ]
    if len(fitting) == 1:
        assert names.parse(find_backup(short, among.values())["status"]["backupName"]) == meant
    else:
        with pytest.raises(Refused, match=f"matches {len(fitting)} backups"):
            find_backup(short, among.values())
