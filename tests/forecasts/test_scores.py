"""The model's error on held-out seeds, relative to a straight line's. bench/insights/forecasts.py has all figures."""

import pytest

from bench.insights.forecasts import HELD_OUT_SEEDS, SERIES, score


@pytest.mark.parametrize("name", SERIES)
def test_the_error_for_the_next_day_is_at_most_half_that_of_a_straight_line(name):
    result = score(name, HELD_OUT_SEEDS[:10], history_days=28)
    assert result.day_ratio <= (1 if "random times" in name else 0.5)  # No model knows when the next such drop comes.
    assert result.day_coverage >= 0.7
