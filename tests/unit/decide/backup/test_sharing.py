"""Whether a folder of a store is one cluster's alone."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.sharing import GONE_AFTER, check_shared_folder
from matriarch.decide.backup.store_maintenance import FROZEN_LONG, LONGEST_PAUSE, STARVED
from matriarch.repository import sharing

NOW = datetime(2026, 12, 23, 18, tzinfo=UTC)
HOUR = timedelta(hours=1)
GONE = GONE_AFTER / HOUR


@pytest.mark.parametrize(
    ("own", "hours", "other"),
    [
        pytest.param("a", {}, None, id="of a version that noted nothing"),
        pytest.param("a", {"a": 0}, None, id="its own"),
        pytest.param("a", {"a": 0, "b": 20}, "b", id="a replica cluster and its source"),
        pytest.param("b", {"a": 20, "b": 0}, "a", id="the same as the other sees it"),
        pytest.param("a", {"a": 0, "b": GONE - 1}, "b", id="created again, and the one before was here lately"),
        pytest.param("a", {"a": 0, "b": GONE}, None, id="created again a while ago"),
        pytest.param("a", {"a": 0, "b": GONE, "c": 30}, "c", id="both"),
        pytest.param("a", {"a": 0, "b": -1}, "b", id="it came while this one looked"),
        pytest.param("", {"a": 5}, None, id="a person, and one cluster"),
        pytest.param("", {"a": 5, "b": 6}, "b", id="a person, and two"),
        pytest.param("", {}, None, id="a person, and none"),
    ],
)
def test_who_else_is_here(own: str, hours: dict[str, float], other: str | None) -> None:
    found = check_shared_folder(own, {uid: NOW - ago * HOUR for uid, ago in hours.items()}, NOW)
    if other is None:
        assert found is None
    else:
        assert f"(UID {other})" in (found or "")
        assert f"{NOW + GONE_AFTER - hours[other] * HOUR:%Y-%m-%d %H:%M} UTC" in (found or "")


def test_one_that_lives_comes_before_it_counts_as_gone_and_one_that_is_gone_calls_nobody() -> None:
    assert STARVED + LONGEST_PAUSE < GONE_AFTER < FROZEN_LONG


@pytest.mark.parametrize(("reason", "noted", "goes_on"), [
    (Reason.STORE_FULL, 12, True), (Reason.STORE_FULL, None, False), (Reason.STORE_UNAVAILABLE, 12, False),
])  # fmt: skip
def test_a_full_store_is_cleared_by_whoever_noted_himself_before(
    reason: Reason, noted: int | None, goes_on: bool
) -> None:
    def put(*_: object) -> None:
        raise Unavailable("no", reason=reason)

    store: Any = SimpleNamespace(put=put, size=lambda _: noted)
    if goes_on:
        sharing.write_note(store, "a")
        return
    with pytest.raises(Unavailable):
        sharing.write_note(store, "a")
