from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import MatriarchError
from matriarch.decide.sqlite.pages import Base, Chain, ChangeSet, IdleRecord, choose_state
from matriarch.decide.sqlite.scan_pace import ScanCost, seconds_between_scans

START = datetime(2026, 3, 1, tzinfo=UTC)


def at(second):
    return None if second is None else START + timedelta(seconds=second)


def chain(*seconds, idle=None):
    """None stands for a missing change set."""
    change_sets = [
        ChangeSet(key="", sequence=number, time=at(second), rows=0, bookkeeping_rows=0, stored_size=0)
        for number, second in enumerate(seconds, 1)
        if second is not None
    ]
    return Chain("chain", tuple(change_sets), IdleRecord(len(seconds), at(idle)) if idle else None)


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


@pytest.mark.parametrize(("cpu", "blocked", "scanners", "expected"), [(2, 0, 1, 40), (2, 0, 2, 80), (0.5, 0.6, 1, 60)])
def test_scans_stay_within_their_budget(cpu, blocked, scanners, expected):
    cost = ScanCost(cpu_seconds=cpu, blocked_seconds=blocked)
    assert seconds_between_scans(cost, scanners) == pytest.approx(expected)
