"""Where a coordinator's sequence continues after a recovery."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.topology.sequence_gaps import RecoveredSequence, last_skipped, limited_to_column, search_range


@pytest.mark.parametrize(
    ("end", "cache", "furthest_id", "expected"),
    [
        (2**31 - 1, 1, 100, 3400),
        (2**31 - 1, 1, 50_000, 53_300),
        (2**31 - 1, 68, 100, 10_100),
        (2**31 - 1, 1, None, 1_000_100),
        (2**15 - 1, 1, None, 132),
        (100, 1, None, 100),
    ],
)
def test_gap(end, cache, furthest_id, expected):
    sequence = RecoveredSequence(value=100, increment=1, end=end, cache=cache)
    assert last_skipped(sequence, furthest_id, max_connections=100) == expected


@given(st.integers(-1000, 1000), st.integers(-50, 50).filter(bool), st.integers(1, 2**40), st.data())
def test_next_value_is_past_the_rows_and_one_of_the_sequence(value, increment, steps, data):
    sequence = RecoveredSequence(value=value, increment=increment, end=value + steps * increment, cache=1)
    furthest_id = data.draw(st.integers(*search_range(sequence)))
    next_value = last_skipped(sequence, furthest_id, max_connections=100) + increment
    assert (next_value - furthest_id) * increment > 0
    assert next_value in range(value, sequence.end + increment, increment)


@pytest.mark.parametrize("increment", [1, -1])
@pytest.mark.parametrize("column_bytes", [2, 4])
def test_a_hundred_blind_failovers_use_under_a_tenth_of_a_narrow_column(column_bytes, increment):
    value = 0
    for _ in range(100):
        sequence = RecoveredSequence(value=value, increment=increment, end=increment * (2**63 - 1), cache=1)
        value = last_skipped(limited_to_column(sequence, column_bytes), None, max_connections=100)
    assert 0 < value * increment < 2 ** (8 * column_bytes - 1) / 10


def test_a_sequence_beyond_its_column_stays():
    sequence = RecoveredSequence(value=40_000, increment=1, end=2**63 - 1, cache=1)
    assert last_skipped(limited_to_column(sequence, 2), None, max_connections=100) == 40_000
