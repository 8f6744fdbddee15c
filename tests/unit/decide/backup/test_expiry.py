"""Announcing, recalling and deleting expired backups, including retention passes that are killed at any step."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.retention import Expiry, RetentionPlan, plan_expiry

HOUR = timedelta(hours=1)
NOW = datetime(2026, 3, 10, 5, tzinfo=UTC)
NO_PARENTS: dict[str, str | None] = {}


def deleting(*ids: str, frozen: str | None = None) -> RetentionPlan:
    return RetentionPlan({}, ids, frozen)


@pytest.mark.parametrize(
    ("announced", "grace", "expected"),
    [
        pytest.param({}, 0, Expiry(delete=("a",), waiting={}), id="no grace period"),
        pytest.param(
            {"a": 1}, 0, Expiry(delete=("a",), waiting={}), id="announced before the grace period was removed"
        ),
        pytest.param({}, 24, Expiry(announce=("a",), waiting={"a": NOW + 24 * HOUR}), id="first announced"),
        pytest.param({"a": 23}, 24, Expiry(waiting={"a": NOW + HOUR}), id="too early"),
        pytest.param({"a": 24}, 24, Expiry(delete=("a",), waiting={}), id="grace period elapsed"),
        pytest.param({"a": 24}, 48, Expiry(waiting={"a": NOW + 24 * HOUR}), id="grace period extended"),
        pytest.param(
            {"b": 99}, 24, Expiry(recall=("b",), announce=("a",), waiting={"a": NOW + 24 * HOUR}), id="kept again"
        ),
        pytest.param({"a": -5}, 24, Expiry(waiting={"a": NOW + 29 * HOUR}), id="announced by a fast clock"),
    ],
)
def test_expired_backup_is_announced_then_deleted_after_the_grace_period(
    announced: dict[str, int], grace: int, expected: Expiry
) -> None:
    since = {name: NOW - hours * HOUR for name, hours in announced.items()}
    assert plan_expiry(deleting("a"), since, NO_PARENTS, grace * HOUR, NOW) == expected


def test_frozen_retention_changes_nothing() -> None:
    found = plan_expiry(deleting(frozen="A manifest is damaged."), {"a": NOW - 99 * HOUR}, NO_PARENTS, HOUR, NOW)
    assert found == Expiry(waiting={})


def test_dry_run_deletes_nothing_and_restarts_the_grace_period() -> None:
    found = plan_expiry(deleting("a", "b"), {"a": NOW - 99 * HOUR}, NO_PARENTS, HOUR, NOW, dry_run=True)
    assert found == Expiry(recall=("a",), waiting={"a": NOW + HOUR, "b": NOW + HOUR})


def test_parent_is_not_deleted_before_its_incremental_backup() -> None:
    """The child's announcement was recalled and repeated, so it is more recent than its parents'."""
    since = {"full": NOW - 99 * HOUR, "first": NOW - 99 * HOUR, "second": NOW - HOUR}
    parents = {"second": "first", "first": "full", "full": None}
    found = plan_expiry(deleting("second", "first", "full"), since, parents, 24 * HOUR, NOW)
    assert found == Expiry(waiting={"second": NOW + 23 * HOUR, "first": NOW, "full": NOW})


@given(
    st.lists(
        st.tuples(st.integers(0, 40), st.sets(st.sampled_from("abcd")), st.booleans(), st.integers(0, 9)), max_size=40
    ),
    st.integers(1, 48),
)
def test_interrupted_passes_never_delete_before_the_grace_period_ends(
    passes: list[tuple[int, set[str], bool, int]], grace: int
) -> None:
    """Each pass has its own set of expired backups, and is killed after the given number of steps."""
    now = NOW
    stored = set("abcd")
    announced: dict[str, datetime] = {}
    kept_at: dict[str, datetime] = {}  # when a pass that completed its recalls last retained each backup
    for hours, unwanted, dry, steps in passes:
        now += hours * HOUR
        deleted = stored & unwanted
        plan = plan_expiry(deleting(*sorted(deleted)), announced, NO_PARENTS, grace * HOUR, now, dry_run=dry)
        work = [*(("recall", n) for n in plan.recall), *(("announce", n) for n in plan.announce)]
        work += [("delete", n) for n in plan.delete]
        for action, name in work[:steps]:
            if action == "recall":
                announced.pop(name)
            elif action == "announce":
                announced[name] = now
            else:
                assert not dry
                assert name in deleted
                assert now - announced[name] >= grace * HOUR
                assert announced[name] >= kept_at.get(name, NOW)
                stored.discard(name)
        if steps >= len(plan.recall):
            kept_at |= dict.fromkeys(stored if dry else stored - unwanted, now)
