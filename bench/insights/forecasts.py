"""Score the forecasts: `python -m bench.insights.forecasts [FOLDER]`.

FOLDER has real series; see bench/insights/forecasts_nab.py. Without it, the series are synthetic and seeded.

Each of those is simulated in steps of ten minutes and reduced to two-hour steps, as in the history. The model sees the
first part, and is scored on what follows. Change the model only against `--tuning`, which uses other seeds.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from bench.insights import forecasts_nab
from matriarch.insights.forecast.backtest import predict_with_interval
from matriarch.insights.forecast.baselines import straight_line
from matriarch.insights.forecast.model import DAY, WEEK, Values

TUNING_SEEDS = range(30)
HELD_OUT_SEEDS = range(1000, 1030)
_PER_STEP = 12
_PER_DAY = DAY * _PER_STEP
_DAYS = np.arange(42 * _PER_DAY) / _PER_DAY

Random = np.random.Generator


def _load(random: Random) -> Values:
    """Return a load around 1 with a daily peak, quiet weekends, slow growth, and noise that lasts for hours."""
    days = _DAYS + random.uniform(0, 7)
    daily = np.exp(random.uniform(0.5, 1.2) * np.cos(2 * np.pi * (days - 0.55)))
    weekly = np.where(days % 7 >= 5, random.uniform(0.3, 0.7), 1)
    noise = np.convolve(random.normal(0, 0.1 / np.sqrt(18), len(days)), np.ones(18), "same")
    load = daily * weekly * (1 + random.uniform(0, 0.01) * _DAYS) * np.exp(noise)
    return np.asarray(load / load.mean())


def _disk(random: Random, vacuum_days: Values) -> Values:
    """Data and dead rows grow with the load. Each vacuum frees most dead rows. WAL follows the load."""
    load = _load(random)
    dead = np.cumsum(load) / _PER_DAY * random.uniform(0.5, 2)
    for start in np.searchsorted(_DAYS, vacuum_days[vacuum_days < _DAYS[-1]]):
        dead[start:] -= dead[start] * random.uniform(0.85, 1)
    data = 50 + np.cumsum(load) / _PER_DAY * random.uniform(0.3, 1.5)
    return _means(data + dead + load * random.uniform(0.2, 1) + random.normal(0, 0.2, len(load)))


def _scheduled(period: float) -> Callable[[Random], Values]:
    return lambda random: _disk(random, np.arange(random.uniform(0, period), 42, period))


def _irregular(random: Random) -> Values:
    return _disk(random, np.cumsum(random.uniform(1, 7, 42)))


def _connections(random: Random) -> Values:
    return np.asarray(random.poisson(10 + _load(random) * random.uniform(30, 150)).reshape(-1, _PER_STEP).max(1), float)


def _transaction_ids(random: Random) -> Values:
    """Autovacuum freezes at an age of 200 million, which leaves 50 million."""
    used = np.cumsum(_load(random)) / _PER_DAY * random.uniform(25e6, 75e6)
    return _means(50e6 + (used + random.uniform(0, 150e6)) % 150e6)


def _sequence(random: Random) -> Values:
    return _means(1e9 + np.cumsum(_load(random)) / _PER_DAY * 1e7)


def _means(samples: Values) -> Values:
    return np.asarray(samples.reshape(-1, _PER_STEP).mean(axis=1))


SERIES: dict[str, Callable[[Random], Values]] = {
    "Disk, nightly vacuum": _scheduled(1),
    "Disk, vacuum every 3 days": _scheduled(3),
    "Disk, weekly vacuum": _scheduled(7),
    "Disk, vacuum at random times": _irregular,
    "Connections": _connections,
    "Transaction ID age": _transaction_ids,
    "Sequence": _sequence,
}


@dataclass(frozen=True, slots=True)
class Score:
    """The ratios divide the model's mean absolute error by a straight line's, over all seeds."""

    day_ratio: float
    week_ratio: float
    recent_line_ratio: float
    """For the next day, against a line through the last day only."""
    day_coverage: float
    """The share of values that lie within the interval."""
    week_coverage: float


def score(name: str, seeds: Iterable[int], history_days: int) -> Score:
    errors = []
    covered = []
    for seed in seeds:
        series = SERIES[name](np.random.default_rng(seed))
        past, future = np.split(series[: history_days * DAY + WEEK], [history_days * DAY])
        prediction = predict_with_interval(past, WEEK, accumulates=name != "Connections")
        assert prediction is not None
        error = np.abs([prediction.values, straight_line(past, WEEK), straight_line(past[-DAY:], WEEK)] - future)
        errors.append(error / np.abs(np.diff(series)).mean())  # so that large series do not dominate
        covered.append(error[0] <= prediction.margins)
    model, line, recent_line = np.mean(errors, axis=0)
    coverage = np.mean(covered, axis=0)
    day = model[:DAY].sum()
    return Score(
        day / line[:DAY].sum(),
        model.sum() / line.sum(),
        day / recent_line[:DAY].sum(),
        coverage[:DAY].mean(),
        coverage.mean(),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tuning", action="store_true", help="use the tuning seeds instead of the held-out ones")
    parser.add_argument("--days", type=int, choices=range(4, 32), default=28, metavar="4..31", help="of history")
    parser.add_argument("folder", nargs="?", type=Path, help="CSV files of NAB, and their windows.json")
    arguments = parser.parse_args()
    if arguments.folder:
        try:
            recordings = forecasts_nab.read_folder(arguments.folder)
        except (OSError, ValueError) as error:
            parser.error(f"cannot read the series in {arguments.folder}: {error}")
        forecasts_nab.print_scores(recordings)
        return
    print("| Series | Next day | Next week | Next day, against the last day's line ", end="")
    print("| In the interval: day | In the interval: week |")
    print("|---|---|---|---|---|---|")
    for name in SERIES:
        result = score(name, TUNING_SEEDS if arguments.tuning else HELD_OUT_SEEDS, arguments.days)
        print(
            f"| {name} | {result.day_ratio:.2f} | {result.week_ratio:.2f} | {result.recent_line_ratio:.2f} "
            f"| {result.day_coverage:.0%} | {result.week_coverage:.0%} |",
            flush=True,
        )


if __name__ == "__main__":
    main()
