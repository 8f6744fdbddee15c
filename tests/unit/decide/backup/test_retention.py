"""Backup retention: the expected deletions for each policy, and invariants for any store contents."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.retention import BackupFact, RetentionPolicy, plan_retention

NOW = datetime(2026, 3, 1, tzinfo=UTC)


def backup(name: str, age_days: float, **facts: object) -> BackupFact:
    return BackupFact(id=name, finished=NOW - timedelta(days=age_days), **{"good": True, **facts})  # type: ignore[arg-type]


THIRTY_DAYS = RetentionPolicy(days=30)
LAST_THREE_NIGHTS = [backup(f"night{n}", n) for n in range(3)]


@pytest.mark.parametrize(
    ("backups", "policy", "deleted"),
    [
        pytest.param([*LAST_THREE_NIGHTS, backup("b", 40)], THIRTY_DAYS, ("b",), id="past the window"),
        pytest.param(
            [backup("a", 0), *(backup(f"old{n}", 31 + n) for n in range(4))],
            THIRTY_DAYS,
            ("old3", "old2"),
            id="first success after a month keeps some older backups",
        ),
        pytest.param(
            [*(backup(f"new{n}", n / 24) for n in range(1, 5)), *(backup(f"old{n}", 31 + n) for n in range(3))],
            THIRTY_DAYS,
            ("old2",),
            id="several successes on one day keep some older backups",
        ),
        pytest.param([backup(f"m{n}", 31 * n) for n in range(5)], THIRTY_DAYS, ("m4", "m3"), id="a monthly schedule"),
        pytest.param([backup("a", 0), backup("b", 2)], RetentionPolicy(days=1), ("b",), id="one day"),
        pytest.param([backup("a", 0), backup("b", 1)], RetentionPolicy(count=1), ("b",), id="count of one"),
        pytest.param(
            [backup("a", 1), backup("b", 2)],
            RetentionPolicy(count=1, asked=NOW - timedelta(days=1)),
            ("b",),
            id="a Job that waited for a day",
        ),
        pytest.param([backup("a", 40, pinned=True), backup("b", 1)], THIRTY_DAYS, (), id="pinned"),
        pytest.param(
            [backup("full", 40), backup("incr", 1, parent="full")], THIRTY_DAYS, (), id="parent of a kept one"
        ),
        pytest.param(
            [backup("ok", 1), backup("bad", 40, good=False), backup("older", 45)],
            RetentionPolicy(count=1),
            ("older", "bad"),
            id="suspect backup is not counted",
        ),
        pytest.param(
            [backup("bad", 0, good=False), backup("a", 1), backup("b", 2)],
            RetentionPolicy(count=1),
            (),
            id="nothing is deleted while the newest is suspect",
        ),
        pytest.param(
            [backup("bad", 1, good=False), backup("ok", 90)],
            THIRTY_DAYS,
            (),
            id="suspect backup is kept for inspection",
        ),
        pytest.param(
            [backup("proven", 90, verified=True), backup("new", 1)], THIRTY_DAYS, (), id="last verified backup"
        ),
        pytest.param(
            [backup("a", 1), backup("b", 2), backup("c", 3)], RetentionPolicy(count=2), ("c",), id="the last two"
        ),
        pytest.param(
            [backup("a", 1), backup("bad", 2, good=False), backup("c", 3)],
            RetentionPolicy(count=2),
            (),
            id="only good ones are counted, and a damaged one among them stays",
        ),
        pytest.param(
            [backup("a", 1), backup("b", 2), backup("bad", 3, good=False)],
            RetentionPolicy(count=2),
            ("bad",),
            id="a damaged one expires after the last two",
        ),
        pytest.param(
            [backup("a", 2), backup("b", 3), backup("c", 35), backup("d", 36)],
            RetentionPolicy(monthly=2),
            ("d", "b"),
            id="one of each month",
        ),
        pytest.param(
            [backup("a", 0), backup("b", 1), backup("c", 7), backup("d", 20)],
            RetentionPolicy(weekly=2),
            ("d", "b"),
            id="one of each week",
        ),
        pytest.param(
            [backup("a", 0.1), backup("b", 0.2), backup("c", 1.1), backup("d", 2.1)],
            RetentionPolicy(daily=2),
            ("d", "b"),
            id="one of each day",
        ),
        pytest.param(
            [backup("a", 1), backup("b", 100), backup("c", 400)],
            RetentionPolicy(yearly=2),
            ("c",),
            id="one of each year",
        ),
        pytest.param(
            [backup("a", 1), backup("hand", 99), backup("b", 40, schedule="s"), backup("c", 50, schedule="s")],
            RetentionPolicy(days=1, schedule="s"),
            ("c",),
            id="backups from outside the schedule are kept",
        ),
        pytest.param([backup("a", 1), backup("b", 400)], RetentionPolicy(), (), id="empty policy deletes nothing"),
        pytest.param(
            [*(backup(f"x{n}", n, opened=False) for n in range(3)), backup("a", 8), backup("b", 9), backup("c", 10)],
            RetentionPolicy(count=2),
            ("c",),
            id="undecryptable backups displace nothing",
        ),
        pytest.param(
            [backup("x", 29, opened=False), backup("y", 31, opened=False), backup("a", 400)],
            RetentionPolicy(count=1),
            ("y",),
            id="undecryptable backup expires after a month",
        ),
        pytest.param(
            [
                backup("a", 1),
                backup("x", 90, opened=False),
                backup("y", 99, opened=False),
                backup("z", 130, opened=False),
            ],
            RetentionPolicy(count=1, monthly=3),
            ("z",),
            id="undecryptable backup is kept as far back as the rules reach",
        ),
        pytest.param(
            [backup("new", 1), *(backup(f"week {week}", 7 * week, opened=False) for week in range(1, 8))],
            RetentionPolicy(count=7),
            ("week 7",),
            id="replaced key expires no backup early",
        ),
        pytest.param(
            [*(backup(f"x{n}", n, tables=0) for n in range(40)), backup("a", 41, tables=3), backup("b", 42, tables=3)],
            RetentionPolicy(count=1),
            ("b", *(f"x{n}" for n in range(39, 30, -1))),
            id="backups of an emptied database displace nothing",
        ),
        pytest.param(
            [backup("a", 1, tables=0), backup("b", 2, tables=0)],
            RetentionPolicy(count=1),
            ("b",),
            id="a database that was always empty",
        ),
        pytest.param(
            [backup("x", 8, physical=True, opened=False), backup("a", 9, physical=True), backup("b", 1)],
            RetentionPolicy(count=1, window=timedelta(days=7)),
            (),
            id="window starts at a decryptable backup",
        ),
        pytest.param(
            [
                backup("new", 6, physical=True),
                backup("x", 8, physical=True, opened=False),
                backup("y", 9, physical=True, opened=False),
                backup("z", 9.5, opened=False),
            ],
            RetentionPolicy(days=1, window=timedelta(days=7)),
            ("z",),
            id="backups with an earlier key cover the window until a decryptable one does",
        ),
        pytest.param([backup("a", 1), backup("b", 2)], RetentionPolicy(count=0), ("b",), id="zero still keeps one"),
        pytest.param(
            [backup("a", 1, sequence=2), backup("b", 2, sequence=1), backup("tonight", 4, sequence=3), backup("c", 3)],
            RetentionPolicy(count=2),
            ("c",),
            id="newest backup from a node whose clock is days behind",
        ),
    ],
)
def test_policy_deletes_the_expected_backups(
    backups: list[BackupFact], policy: RetentionPolicy, deleted: tuple[str, ...]
) -> None:
    assert plan_retention(backups, policy, NOW).delete == deleted


@pytest.mark.parametrize(
    ("backups", "policy", "fragment"),
    [
        pytest.param([backup("a", 90, good=False)], RetentionPolicy(days=1), "No good backup", id="nothing good"),
        pytest.param(
            [backup("a", 90, opened=False)], RetentionPolicy(days=1), "No backup can be decrypted", id="another key"
        ),
        pytest.param([backup("a", 90, parent="x"), backup("b", 1)], THIRTY_DAYS, "needs x", id="a parent is missing"),
        pytest.param([backup("a", -2), backup("b", 90)], THIRTY_DAYS, "dated in the future", id="a clock is wrong"),
        pytest.param(
            [backup("a", 0), backup("b", 400)],  # backup and retention ran on the same node
            RetentionPolicy(days=1, asked=NOW - timedelta(days=366)),
            "clocks of the nodes",
            id="a node's clock is a year ahead",
        ),
        pytest.param([backup("a", 90)], RetentionPolicy(days=1, schedule="s"), "nothing to delete", id="none of ours"),
    ],
)
def test_retention_freezes_when_deletion_is_unsafe(
    backups: list[BackupFact], policy: RetentionPolicy, fragment: str
) -> None:
    plan = plan_retention(backups, policy, NOW)
    assert plan.delete == ()
    assert plan.frozen is not None
    assert fragment in plan.frozen
    assert set(plan.keep) == {b.id for b in backups}


def test_plan_lists_the_reasons_for_each_kept_backup() -> None:
    plan = plan_retention([backup("a", 1, pinned=True), backup("b", 2)], RetentionPolicy(days=30, count=1), NOW)
    assert plan.keep == {
        "a": ("newest good", "pinned", "within 30 days", "among the last 1"),
        "b": ("within 30 days",),
    }


@st.composite
def stores(draw: st.DrawFn) -> list[BackupFact]:
    """Draw up to twelve backups with arbitrary properties. A parent is always a backup of the same store."""
    generated: list[BackupFact] = []
    for i in range(draw(st.integers(0, 12))):
        parent = draw(st.sampled_from([None, *(b.id for b in generated)]))
        facts: dict[str, object] = {
            name: draw(st.booleans()) for name in ("good", "verified", "pinned", "opened", "physical")
        }
        facts["tables"] = draw(st.sampled_from([None, 0, 3]))
        schedule = draw(st.sampled_from([None, "s", "t"]))
        generated.append(backup(str(i), draw(st.floats(0, 800)), parent=parent, schedule=schedule, **facts))
    return generated


# The count of a rule, or None if the rule is not set.
rules = st.none() | st.integers(0, 5)
policies = st.builds(
    RetentionPolicy,
    days=st.none() | st.integers(0, 90),
    count=rules,
    daily=rules,
    weekly=rules,
    monthly=rules,
    yearly=rules,
    schedule=st.sampled_from([None, "s"]),
    window=st.none() | st.integers(0, 90).map(lambda days: timedelta(days=days)),
)


def _quality(b: BackupFact) -> int:
    """Rank a backup: suspect, undecryptable, empty, or fully usable."""
    if not b.good:
        return 0
    if not b.opened:
        return 1
    return 2 if b.tables == 0 else 3


@given(stores(), policies)
def test_last_good_backup_and_parents_of_kept_backups_are_never_deleted(
    backups: list[BackupFact], policy: RetentionPolicy
) -> None:
    plan = plan_retention(backups, policy, NOW)
    kept = [b for b in backups if b.id in plan.keep]
    in_scope = [b for b in backups if policy.schedule is None or b.schedule == policy.schedule]

    # Each backup is either kept or deleted.
    assert set(plan.keep).isdisjoint(plan.delete)
    assert len(plan.keep) + len(plan.delete) == len(backups)

    # A backup of the best available quality remains, and so does every needed parent.
    best_available = max(map(_quality, in_scope), default=0)
    best_kept = max((_quality(b) for b in kept if b in in_scope), default=0)
    assert best_kept == best_available
    assert all(b.parent is None or b.parent in plan.keep for b in kept)

    # Pinned backups and those of other schedules are never deleted.
    assert set(plan.delete) <= {b.id for b in in_scope if not b.pinned}


@given(stores(), policies)
def test_interrupted_deletion_resumes_with_the_same_plan(backups: list[BackupFact], policy: RetentionPolicy) -> None:
    plan = plan_retention(backups, policy, NOW)
    half = set(plan.delete[: len(plan.delete) // 2])
    resumed = plan_retention([b for b in backups if b.id not in half], policy, NOW)
    assert resumed.frozen is not None or resumed.delete == plan.delete[len(half) :]


@given(stores(), policies)
def test_additional_rule_never_deletes_more(backups: list[BackupFact], policy: RetentionPolicy) -> None:
    fewer_rules = replace(policy, count=None, weekly=None)
    deleted = plan_retention(backups, policy, NOW).delete
    plan_with_fewer_rules = plan_retention(backups, fewer_rules, NOW)
    assert plan_with_fewer_rules.frozen is not None or set(deleted) <= set(plan_with_fewer_rules.delete)


@given(
    rules=st.sampled_from([RetentionPolicy(count=1), RetentionPolicy(count=4), RetentionPolicy(days=0)]),
    window=st.integers(1, 12),
    physical=st.lists(st.booleans(), min_size=30, max_size=30),  # whether each day's backup is physical
    key_change_day=st.integers(0, 30),
    other_schedule_period=st.sampled_from([3, 99]),  # another schedule takes every third backup, or only one
)
def test_the_recovery_window_fills_and_stays_full_whatever_else_is_kept(
    rules: RetentionPolicy, window: int, physical: list[bool], key_change_day: int, other_schedule_period: int
) -> None:
    """This holds across a key change that makes all earlier backups undecryptable."""
    policy = replace(rules, window=timedelta(days=window), schedule="nightly")
    stored: list[BackupFact] = []
    first_physical_day = next((n for n, is_physical in enumerate(physical) if is_physical), len(physical))
    for day, is_physical in enumerate(physical):
        now = NOW + timedelta(days=day)
        schedule = "other" if day % other_schedule_period == 2 else "nightly"  # backups of any schedule count
        if day == key_change_day:
            stored = [replace(b, opened=False) for b in stored]
        stored.append(BackupFact(id=f"b{day}", finished=now, good=True, schedule=schedule, physical=is_physical))
        deleted = plan_retention(stored, policy, now).delete
        stored = [b for b in stored if b.id not in deleted]

        # The physical backups reach back to the window's start, or to the first one that was ever taken.
        oldest = min((b.finished for b in stored if b.physical), default=None)
        if day >= first_physical_day:
            assert oldest is not None
            assert oldest <= max(now - timedelta(days=window), NOW + timedelta(days=first_physical_day))


def oldest_bases(rules: RetentionPolicy, days: int, interval: int = 1, chain: int = 1) -> Iterator[float]:
    """Yield the oldest backup's age after each backup and retention pass, run every `interval` days.

    Each chain has `chain` backups: a full one, then incremental ones that each build on their predecessor.
    """
    stored: list[BackupFact] = []
    for number, day in enumerate(range(0, days, interval)):
        now = NOW + timedelta(days=day)
        parent = f"b{number - 1}" if number % chain else None
        stored.append(BackupFact(id=f"b{number}", finished=now, good=True, physical=True, parent=parent))
        plan = plan_retention(stored, rules, now)
        assert plan.frozen is None
        stored = [b for b in stored if b.id not in plan.delete]
        yield (now - stored[0].finished) / timedelta(days=1)


def test_window_start_advances_when_retention_days_are_fewer_than_the_window() -> None:
    """All WAL since the oldest physical backup stays, so the archive would grow until the store is full."""
    ages = list(oldest_bases(RetentionPolicy(days=14, window=timedelta(days=30)), 300))

    # The first backup stays for 45 days. From then on, the oldest is between 30 and 30 + 14 days old.
    assert ages[:45] == list(range(45))
    assert min(ages[45:]) == 30
    assert max(ages[45:]) == 44


@given(st.integers(0, 15), st.integers(1, 12), st.integers(1, 5), st.integers(1, 4))
def test_window_stays_covered_and_the_age_of_its_start_is_bounded(
    days: int, window: int, interval: int, chain: int
) -> None:
    ages = list(oldest_bases(RetentionPolicy(days=days, window=timedelta(days=window)), 100, interval, chain))
    assert all(age >= min(window, number * interval) for number, age in enumerate(ages))
    assert max(ages) <= max(days, 2 * window) + 2 * chain * interval


def test_current_and_next_window_start_are_kept_with_a_reason() -> None:
    stored = [backup(name, age, physical=True) for name, age in (("a", 9), ("b", 8), ("c", 6), ("d", 5), ("e", 1))]
    plan = plan_retention(stored, RetentionPolicy(count=1, window=timedelta(days=7)), NOW)
    assert plan.delete == ("a", "d")
    assert plan.keep["b"] == ("start of the recovery window",)
    assert plan.keep["c"] == ("next start of the recovery window",)


@given(stores(), policies, st.lists(st.tuples(st.floats(0, 800), st.booleans()), max_size=5))
def test_forged_backups_displace_no_genuine_ones(
    backups: list[BackupFact], policy: RetentionPolicy, fakes: list[tuple[float, bool]]
) -> None:
    forged = [
        backup(f"fake{n}", age, opened=False, schedule=policy.schedule, physical=physical)
        for n, (age, physical) in enumerate(fakes)
    ]
    genuine_plan = plan_retention(backups, policy, NOW)
    plan = plan_retention([*backups, *forged], policy, NOW)
    assert set(plan.delete) - {b.id for b in forged} <= set(genuine_plan.delete)
