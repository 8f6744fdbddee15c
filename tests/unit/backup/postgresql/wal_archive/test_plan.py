"""Test which files the archiver uploads next, with example tables and properties."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.wal_archive.plan import (
    ArchiverState,
    Backoff,
    next_files,
    unsettled_files,
    wanted_histories,
)
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from tests.unit.support.archive_world import parse_wal_name

A1, A2, A3 = (segment_name(1, n * SEGMENT_SIZE) for n in (1, 2, 3))
B3, B4 = (segment_name(2, n * SEGMENT_SIZE) for n in (3, 4))
H2 = "00000002.history"


def make_state(ready: str, **fields: object) -> ArchiverState:
    # given by tests
    return ArchiverState(tuple(parse_wal_name(n) for n in ready.split()), **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("label", "state", "started"),
    [
        ("nothing to do", make_state(""), ""),
        ("in order, whatever the listing's order", make_state(f"{A3} {A1} {A2}"), f"{A1} {A2} {A3}"),
        ("limited by free upload slots", make_state(f"{A1} {A2} {A3}", running={"x", "y"}), f"{A1} {A2}"),
        ("no free upload slot", make_state(f"{A1}", running={"w", "x", "y", "z"}), ""),
        ("stored files are skipped", make_state(f"{A1} {A2}", stored={A1}), A2),
        ("running uploads are skipped", make_state(f"{A1} {A2}", running={A1}), A2),
        ("histories first", make_state(f"{A1} {B3} {H2}"), H2),
        ("older timelines do not wait for a history", make_state(f"{A1} {B3} {H2}", running={H2}), A1),
        ("a timeline follows its stored history", make_state(f"{B3} {H2}", stored={H2}, histories={2}), B3),
        ("a timeline without a history waits", make_state(f"{A1} {B3}"), A1),
        ("one refused file does not hold up the others", make_state(f"{A1} {A2}", pauses={A1: Backoff(1, 99.0)}), A2),
        ("a file is retried after its backoff", make_state(f"{A1} {A2}", pauses={A1: Backoff(1, 9.0)}), f"{A1} {A2}"),
        ("a refused history holds up its timeline", make_state(f"{A2} {B3} {H2}", pauses={H2: Backoff(1, 99.0)}), A2),
        ("no upload during the store's backoff", make_state(f"{A1} {A2}", store=Backoff(3, 11.0)), ""),
        ("one upload probes the store", make_state(f"{A1} {A2}", store=Backoff(3, 9.0)), A1),
        ("only one probe runs at a time", make_state(f"{A1} {A2}", store=Backoff(3, 9.0), running={A1}), ""),
    ],
)
def test_next_files(label: str, state: ArchiverState, started: str) -> None:
    assert [n.text for n in next_files(state, parallel=4, now=10.0)] == started.split(), label


def test_planning_is_linear_in_backlog_size() -> None:
    """A store outage can leave 20,000 files, and comparing all pairs of them would take minutes."""
    comparisons = 0

    class Counted(str):
        __slots__ = ()

        def __eq__(self, other: object) -> bool:
            nonlocal comparisons
            comparisons += 1
            return str.__eq__(self, other)

        __hash__ = str.__hash__

    names = tuple(
        replace(parse_wal_name(segment_name(1, n * SEGMENT_SIZE)), kind=Counted("segment")) for n in range(2000)
    )
    started = next_files(ArchiverState(names), parallel=4, now=10.0)
    assert started == names[:4]
    assert comparisons < 10 * len(names)


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (make_state(A1), ()),
        (make_state(B3), (2,)),
        (make_state(f"{B3} {H2}"), ()),
        (make_state(B3, histories={2}), ()),
        (make_state(B3, stored={B3}), ()),
    ],
)
def test_histories_neither_ready_nor_stored_are_requested(state: ArchiverState, expected: tuple[int, ...]) -> None:
    assert wanted_histories(state) == expected


names = st.sampled_from([A1, A2, A3, B3, B4, H2, f"{A3}.partial", f"{A1}.00000028.backup"])


@given(
    st.sets(names),
    st.sets(names),
    st.sets(names),
    st.sets(st.just(2)),
    st.integers(0, 3),
    st.floats(0, 20),
    st.dictionaries(names, st.builds(Backoff, st.integers(0, 3), st.floats(0, 20))),
)
def test_plan_invariants_hold_for_any_state(
    ready: set[str],
    stored: set[str],
    running: set[str],
    histories: set[int],
    failures: int,
    until: float,
    pauses: dict[str, Backoff],
) -> None:
    store = Backoff(failures, until if failures else 0.0)
    state = ArchiverState(tuple(parse_wal_name(n) for n in ready), stored, running, histories, pauses, store)
    started = [n.text for n in next_files(state, parallel=4, now=10.0)]
    assert len(started) == len(set(started))
    assert set(started) <= ready - stored - running
    assert len(started) + len(running) <= max(4, len(running))
    assert H2 not in ready - stored or not {B3, B4} & set(started)
    assert {2} <= histories or not {B3, B4} & set(started)
    if failures:
        assert len(started) <= 1


@given(st.integers(0, 100))
def test_backoff_grows_up_to_a_limit(failures: int) -> None:
    pause = Backoff(failures).longer(100.0)
    assert pause.failures == failures + 1
    assert 100.5 <= pause.until <= 130.0


@pytest.mark.parametrize(
    ("ready_at", "followed_until", "started"),
    [
        pytest.param(99.5, 100.0, [], id="a replica's new file"),
        pytest.param(99.5, 99.0, [], id="a file from the promotion"),
        pytest.param(97.0, 100.0, [A1], id="a replica's older file"),
        pytest.param(99.5, 90.0, [A1], id="a primary's new file"),
        pytest.param(500.0, 600.0, [A1], id="the clock was set back"),
    ],
)
def test_files_are_left_alone_while_the_primary_may_be_changing(ready_at, followed_until, started) -> None:
    unsettled = unsettled_files({parse_wal_name(A1): ready_at}, followed_until=followed_until, now=100.0)
    assert [n.text for n in next_files(make_state(A1, unsettled=unsettled), parallel=4, now=10.0)] == started
