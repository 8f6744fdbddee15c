"""Detection of a store folder that is shared by several clusters."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.sharing import GONE_AFTER, check_shared_folder
from matriarch.decide.backup.store_maintenance import MAX_FROZEN_TIME, MAX_PAUSE, OVERDUE_AFTER
from matriarch.repository import sharing

NOW = datetime(2026, 12, 23, 18, tzinfo=UTC)
HOUR = timedelta(hours=1)
EXPIRY_HOURS = GONE_AFTER / HOUR


@pytest.mark.parametrize(
    ("own_uid", "note_age_hours", "other_uid"),
    [
        pytest.param("a", {}, None, id="older version wrote no note"),
        pytest.param("a", {"a": 0}, None, id="own note"),
        pytest.param("a", {"a": 0, "b": 20}, "b", id="a replica cluster and its source"),
        pytest.param("b", {"a": 20, "b": 0}, "a", id="seen from the other cluster"),
        pytest.param("a", {"a": 0, "b": EXPIRY_HOURS - 1}, "b", id="recreated, predecessor recently active"),
        pytest.param("a", {"a": 0, "b": EXPIRY_HOURS}, None, id="recreated long ago"),
        pytest.param("a", {"a": 0, "b": EXPIRY_HOURS, "c": 30}, "c", id="one expired and one active"),
        pytest.param("a", {"a": 0, "b": -1}, "b", id="note written during the check"),
        pytest.param("", {"a": 5}, None, id="manual run, one cluster"),
        pytest.param("", {"a": 5, "b": 6}, "b", id="manual run, two clusters"),
        pytest.param("", {}, None, id="manual run, no cluster"),
    ],
)
def test_recent_note_of_another_cluster_marks_the_folder_as_shared(
    own_uid: str, note_age_hours: dict[str, float], other_uid: str | None
) -> None:
    message = check_shared_folder(own_uid, {uid: NOW - ago * HOUR for uid, ago in note_age_hours.items()}, NOW)
    if other_uid is None:
        assert message is None
    else:
        assert f"(UID {other_uid})" in (message or "")
        assert f"{NOW + GONE_AFTER - note_age_hours[other_uid] * HOUR:%Y-%m-%d %H:%M} UTC" in (message or "")


def test_note_outlasts_the_refresh_interval_and_expires_before_the_alert() -> None:
    assert OVERDUE_AFTER + MAX_PAUSE < GONE_AFTER < MAX_FROZEN_TIME


@pytest.mark.parametrize(
    ("reason", "note_size", "continues"),
    [
        (Reason.STORE_FULL, 12, True),
        (Reason.STORE_FULL, None, False),
        (Reason.STORE_UNAVAILABLE, 12, False),
    ],
)
def test_full_store_is_tolerated_only_if_the_note_already_exists(
    reason: Reason, note_size: int | None, continues: bool
) -> None:
    def put(*_: object) -> None:
        raise Unavailable("no", reason=reason)

    store: Any = SimpleNamespace(put=put, size=lambda _: note_size)
    if continues:
        sharing.write_note(store, "a")
        return
    with pytest.raises(Unavailable):
        sharing.write_note(store, "a")
