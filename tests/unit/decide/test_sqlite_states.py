from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import MatriarchError
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.sqlite.pages import Base, Chain, ChangeSet, Damage, IdleRecord, choose_state, damage_after_check
from matriarch.decide.sqlite.scan_pace import ScanCost, seconds_between_scans

START = datetime(2026, 3, 1, tzinfo=UTC)


def at(second):
    return None if second is None else START + timedelta(seconds=second)


def chain(*seconds, idle=None, damaged=None, pauses=()):
    """None stands for a missing change set. `damaged` is a sequence, and a pause is a sequence and a second."""
    change_sets = [
        ChangeSet(key="", sequence=number, time=at(second), rows=0, bookkeeping_rows=0, stored_size=0)
        for number, second in enumerate(seconds, 1)
        if second is not None
    ]
    return Chain(
        "chain",
        tuple(change_sets),
        IdleRecord(len(seconds), at(idle)) if idle else None,
        tuple(IdleRecord(sequence, at(second)) for sequence, second in pauses),
        Damage(damaged) if damaged else None,
    )


def base(started, *chains, store="a"):
    return Base(store=store, id=str(started), started=at(started), finished=at(started + 5), chains=chains)


@pytest.mark.parametrize(
    ("bases", "target", "expected"),
    [
        ([base(0, chain(10, 20, 30))], None, 30),
        ([base(0, chain(10, 20, 30))], 20, 20),
        ([base(0, chain(10, 20, 30))], 29, 20),
        ([base(0, chain(10))], 7, 0),
        ([base(0)], 3, "TargetTooEarly"),  # The backup was still running.
        ([base(0)], 0, 0),
        ([base(20), base(0, chain(10, 22))], None, 22),
        ([base(20), base(0, chain(10))], None, 20),
        ([base(20), base(0, chain(10))], 23, 10),
        ([base(0, chain(10, None, 30))], None, "ObjectMissing"),
        ([base(0, chain(10, None, 30))], 25, "ObjectMissing"),
        ([base(0, chain(10, None, 30))], 30, "ObjectMissing"),
        ([base(0, chain(10, None, 30))], 10, 10),
        ([base(0, chain(10, None, idle=90))], None, "ObjectMissing"),
        ([base(0, chain(None, idle=90))], None, "ObjectMissing"),
        ([base(0, chain(10, None, 30), chain(40))], None, 40),
        ([base(0, chain(10, 20), chain(None, 50))], 15, 10),
        ([base(0, chain(10, 20), chain(None, 50))], 45, "ObjectMissing"),
        ([base(0, chain(10, 20, 30, damaged=2))], None, "ObjectCorrupt"),
        ([base(0, chain(10, 20, 30, damaged=2))], 25, "ObjectCorrupt"),
        ([base(0, chain(10, 20, 30, damaged=2))], 15, 10),
        ([base(0, chain(10, 20, 30, damaged=2))], 30, 30),  # An exact time tries again.
        ([base(0, chain(10, damaged=1))], None, "ObjectCorrupt"),
        ([base(0, chain(10, 20, 30, damaged=2), chain(40))], None, 40),
        ([base(0, chain(10, 20, 30, damaged=2), chain(40))], 35, "ObjectCorrupt"),
        ([base(0, chain(10, 30, damaged=2)), base(1, chain(29, idle=90), store="b")], None, 29),
        ([base(0, chain(10, 30, damaged=2)), base(1, chain(20), store="b")], None, "ObjectCorrupt"),
        ([base(0, chain(10, 40), chain(20, 30))], 35, "BackupAmbiguous"),
        ([base(0, chain(10, idle=40), chain(20, 50))], None, "BackupAmbiguous"),
        ([base(0, chain(10, idle=40), chain(20, 50))], 50, 50),
        ([base(0, chain(10, 40), chain(20, 30))], None, 40),  # The second writer has left.
        ([base(0, chain(10, 40)), base(1, chain(20, 50), store="b")], None, 50),
    ],
)
def test_state_for_a_target(bases, target, expected):
    if isinstance(expected, str):
        with pytest.raises(MatriarchError) as caught:
            choose_state(bases, at(target))
        assert caught.value.reason == expected
    else:
        assert choose_state(bases, at(target)).time == at(expected)


@given(st.lists(st.booleans(), min_size=1, max_size=8), st.integers(5, 100))
def test_lost_change_sets_never_change_the_result_silently(is_kept, target):
    seconds = [10 * number for number in range(1, len(is_kept) + 1)]
    complete = choose_state([base(0, chain(*seconds, idle=95))], at(target))
    remaining = [second if kept else None for second, kept in zip(seconds, is_kept, strict=True)]
    try:
        state = choose_state([base(0, chain(*remaining, idle=95))], at(target))
    except MatriarchError:
        assert not all(is_kept)
    else:
        assert (state.time, state.is_intact) == (complete.time, True)


@given(st.none() | st.integers(1, 6), st.sets(st.integers(1, 6)), st.integers(10, 95))
def test_listed_periods_are_the_times_that_restore_without_a_warning(damaged, paused, target):
    pauses = [(sequence, 10 * sequence + 3) for sequence in sorted(paused)]
    stored = chain(10, 20, 30, 40, 50, 60, idle=90, damaged=damaged, pauses=pauses)
    is_listed = any(period.start <= at(target) <= period.end for period in stored.periods)
    try:
        state = choose_state([base(0, stored)], at(target))
        is_exact = state.is_intact and at(target) <= state.watched_until
    except MatriarchError:
        is_exact = False
    # The list ends at the last intact change set, although that state lasted until the next scan.
    is_before_damage = damaged is not None and 10 * damaged - 10 < target < 10 * damaged
    assert is_listed == is_exact or (is_exact and is_before_damage)


@pytest.mark.parametrize(
    ("known", "depth", "passed", "has_failed", "expected"),
    [
        (None, Depth.READ, 2, True, Damage(3)),
        (Damage(3), Depth.READ, 2, False, Damage(3)),
        (Damage(3), Depth.READ, 3, False, None),
        (Damage(3), Depth.READ, 4, True, Damage(5)),
        (Damage(3), Depth.READ, 0, True, Damage(1)),
        (Damage(3, Depth.RESTORE), Depth.READ, 4, True, Damage(3, Depth.RESTORE)),
        (Damage(3, Depth.RESTORE), Depth.RESTORE, 4, False, None),
    ],
)
def test_only_a_check_that_gets_past_the_damage_clears_it(known, depth, passed, has_failed, expected):
    assert damage_after_check(known, depth, passed, has_failed=has_failed) == expected


@pytest.mark.parametrize(("cpu", "blocked", "scanners", "expected"), [(2, 0, 1, 40), (2, 0, 2, 80), (0.5, 0.6, 1, 60)])
def test_scans_stay_within_their_budget(cpu, blocked, scanners, expected):
    cost = ScanCost(cpu_seconds=cpu, blocked_seconds=blocked)
    assert seconds_between_scans(cost, scanners) == pytest.approx(expected)
