"""The model on series whose future is known exactly."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.insights.forecast.backtest import predict_with_interval
from matriarch.insights.forecast.model import DAY, predict

STEPS = np.arange(16 * DAY)
NOISE = np.random.default_rng(0).normal(0, 0.1, len(STEPS))
GROWTH = 1000 + STEPS + 5 * np.sin(2 * np.pi * STEPS / DAY) + NOISE


@pytest.mark.parametrize(
    "series",
    [
        pytest.param(GROWTH, id="trend and daily cycle"),
        pytest.param(GROWTH + 500 * (STEPS >= 14 * DAY), id="one bulk load"),
        pytest.param(GROWTH - 500 * (STEPS >= 14 * DAY), id="one deletion"),
        pytest.param(GROWTH - 30 * ((STEPS + 15) // 40), id="regular vacuum"),
        pytest.param(GROWTH - 30 * np.minimum(STEPS // 20, 5), id="vacuum has stopped"),
        pytest.param(np.zeros(len(STEPS)), id="constant"),
    ],
)
def test_the_last_day_is_predicted(series):
    assert predict(series[:-DAY], DAY, accumulates=True) == pytest.approx(series[-DAY:], abs=3)


def test_gaps_are_bridged():
    short_gaps = STEPS % 17 < 3
    missing_day = STEPS // DAY == 9
    past = np.where(short_gaps | missing_day, np.nan, GROWTH)[:-DAY]
    assert predict(past, DAY, accumulates=True) == pytest.approx(GROWTH[-DAY:], abs=3)


def test_a_series_that_cannot_be_back_tested_has_no_prediction():
    assert predict_with_interval(GROWTH[: 3 * DAY], DAY, accumulates=True) is None


@settings(max_examples=15, deadline=None)
@given(st.lists(st.none() | st.integers(0, 3) | st.integers(0, 2**63), min_size=48, max_size=60), st.booleans())
def test_any_series_gives_finite_values_or_no_prediction(values, accumulates):
    prediction = predict_with_interval(np.array([*values, 1], dtype=float), 2 * DAY, accumulates=accumulates)
    assert prediction is None or (np.isfinite(prediction.values + prediction.margins).all())
