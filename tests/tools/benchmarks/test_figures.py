"""The outage metrics must detect write gaps and lost writes."""

from __future__ import annotations

import pytest

from bench.common.client import Run
from bench.common.write_gaps import SECOND, Attempt, figures, longest_gap, parse


def nanoseconds(seconds: float) -> int:
    return round(seconds * SECOND)


def at(*seconds: float) -> list[int]:
    return [nanoseconds(s) for s in seconds]


def write_attempt(seconds: float, *, client: int, row_id: int, outcome: str = "ok", error: str = "") -> Attempt:
    return Attempt(nanoseconds(seconds), 0, client, row_id, outcome, error)


@pytest.mark.parametrize(
    ("acknowledged", "after", "until", "seconds", "open_end"),
    [
        (at(1.0, 2.0, 2.5, 4.0), 2.2, 4.1, 1.5, False),
        (at(4.0, 2.5, 1.0, 2.0), 2.2, 4.1, 1.5, False),  # clients' lines come in any order
        (at(1.0, 5.0, 5.1), 2.0, 5.2, 4.0, False),  # the gap begins at the last write before the fault
        (at(0.0, 9.0, 9.1, 9.2), 9.05, 9.3, 0.1, False),  # a gap that ended before the fault does not count
        (at(1.0, 2.0), 2.0, 30.0, 28.0, True),  # writes never resumed
        (at(1.0, 2.0, 2.2), 2.1, 2.9, 0.7, True),
    ],
)
def test_longest_gap(acknowledged: list[int], after: float, until: float, seconds: float, open_end: bool) -> None:
    gap = longest_gap(acknowledged, after=int(after * SECOND), until=int(until * SECOND))
    assert gap.seconds == pytest.approx(seconds)
    assert gap.open_end is open_end


@pytest.mark.parametrize("acknowledged", [[], at(3.0, 4.0)])
def test_gap_requires_a_write_before_the_fault(acknowledged: list[int]) -> None:
    with pytest.raises(ValueError, match="never ran"):
        longest_gap(acknowledged, after=SECOND, until=9 * SECOND)


def test_only_missing_acknowledged_ids_count_as_lost() -> None:
    attempts = [
        write_attempt(1.0, client=0, row_id=11),
        write_attempt(1.1, client=1, row_id=12),
        write_attempt(1.2, client=0, row_id=13, outcome="unknown", error="ConnectionDoesNotExistError: "),
        write_attempt(1.3, client=1, row_id=0, outcome="failed", error="ConnectionRefusedError: "),
        write_attempt(2.0, client=0, row_id=14),
        write_attempt(2.4, client=1, row_id=15),
    ]
    metrics = figures(attempts, {11, 13, 14, 15}, fault=nanoseconds(1.15), until=nanoseconds(2.5))
    assert metrics.lost == (12,)
    assert (metrics.acknowledged, metrics.unknown, metrics.failed) == (4, 1, 1)
    assert metrics.gap.seconds == pytest.approx(0.9)
    assert metrics.slowest_client == pytest.approx(1.3)
    assert metrics.gap_before == pytest.approx(0.1)


def test_incomplete_last_line_is_skipped() -> None:
    assert [a.id for a in parse(["2\t1\t0\t7\tok\t\n", "3\t2\t0\t8\to"])] == [7]


def test_ids_are_unique_across_runs_and_clients() -> None:
    run = Run(1_752_000_000)
    following = Run(1_752_000_001)
    low, high = run.bounds
    ids = {run.id(client, attempt) for client in range(8) for attempt in (1, 2, 2**28 - 1)}
    assert len(ids) == 24
    assert all(low <= key < high for key in ids)
    assert following.id(0, 0) == high < 2**63


def test_slowest_client_ignores_clients_that_started_after_the_fault() -> None:
    attempts = [Attempt(t, 0, client, t, "ok", "") for client, t in ((0, 10), (0, 30), (1, 25), (0, 40))]
    metrics = figures(attempts, {10, 30, 25, 40}, fault=20, until=41)
    assert metrics.slowest_client == pytest.approx(20 / SECOND)


def test_gap_of_paused_clients_starts_at_the_fault() -> None:
    attempts = [
        write_attempt(1, client=0, row_id=0),
        write_attempt(1, client=1, row_id=1),
        write_attempt(62, client=0, row_id=2),
        write_attempt(64, client=1, row_id=3),
    ]
    metrics = figures(attempts, {0, 1, 2, 3}, fault=nanoseconds(61), until=nanoseconds(64.5), rested=True)
    assert metrics.gap.seconds == pytest.approx(2.0)
    assert metrics.slowest_client == pytest.approx(3.0)
