"""Score forecasts and anomalies on real series of the Numenta Anomaly Benchmark (NAB).

The folder has CSV files with the columns `timestamp` and `value`. Its `windows.json` maps each file to the anomaly
windows that NAB's authors labelled. The series stand in for a database's: their peaks for connections, their running
totals for disk use, and their values for latency. Every prediction sees only the samples before its time.
"""

from __future__ import annotations

import csv
import json
import sys
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from statistics import geometric_mean

import numpy as np

from matriarch.insights.forecast import MIN_HISTORY_SECONDS, anomalies
from matriarch.insights.forecast.growth import Samples, current_growth
from matriarch.insights.forecast.model import DAY as STEPS_PER_DAY
from matriarch.insights.forecast.model import Values
from matriarch.insights.forecast.projection import project
from matriarch.insights.forecast.rules import forecast_finding
from matriarch.insights.forecast.series import STEP_SECONDS, Series
from matriarch.insights.history import DAY, HOUR, RETENTION_SECONDS
from matriarch.reports.forecast import Resource

FORECAST_INTERVAL = {"connections": 11, "disk": 35}  # steps, so that the forecasts start at all times of day
HEADROOM = 1.25  # The limit is this far above the highest value up to four days ahead, so every warning is false.
TYPICAL_MS = 20


@dataclass(frozen=True, slots=True)
class Recording:
    name: str
    times: Values
    values: Values
    """Scaled to a median of TYPICAL_MS, or to that mean if the median is 0."""
    windows: Values
    """The start and the end of each labelled anomaly."""


@dataclass(slots=True)
class ForecastScore:
    error: float = 0
    yesterday_error: float = 0
    covered: list[bool] = field(default_factory=list)
    warnings: int = 0
    methods: Counter[str] = field(default_factory=Counter)


def read_folder(folder: Path) -> list[Recording]:
    recordings = []
    for name, windows in sorted(json.loads((folder / "windows.json").read_text()).items()):
        rows = sorted(csv.reader((folder / name).read_text().splitlines()[1:]))
        values = np.array([value for _, value in rows], dtype=float)
        values *= TYPICAL_MS / (np.median(values) or values.mean())
        times = _seconds([time for time, _ in rows])
        recordings.append(Recording(name, times, values, _seconds(windows).reshape(-1, 2)))
    return recordings


def _seconds(texts: object) -> Values:
    return np.array(texts, dtype="datetime64[s]").astype(float)


def score_forecasts(recording: Recording, resource: Resource) -> ForecastScore:
    """For a disk, "same as yesterday" repeats yesterday's growth."""
    is_disk = resource == "disk"
    score = ForecastScore()
    values = 1000 * (recording.values.cumsum() if is_disk else recording.values)  # Predictions are rounded.
    steps = (recording.times // STEP_SECONDS - recording.times[0] // STEP_SECONDS).astype(int)
    peaks = np.full(steps[-1] + 1, np.nan)
    np.fmax.at(peaks, steps, values)
    for end in range(MIN_HISTORY_SECONDS // STEP_SECONDS, len(peaks) - STEPS_PER_DAY + 1, FORECAST_INTERVAL[resource]):
        start = max(0, end - RETENTION_SECONDS // STEP_SECONDS)
        past = {step: peaks[step] for step in range(start, end) if not np.isnan(peaks[step])}
        if end - 1 not in past or len(past) * STEP_SECONDS < MIN_HISTORY_SECONDS:
            continue
        limit = HEADROOM * float(np.nanmax(peaks[: end + 4 * STEPS_PER_DAY]))
        if is_disk and end + 4 * STEPS_PER_DAY > len(peaks):
            break  # Whether it would have reached the limit is unknown.

        newest_first = np.flatnonzero((steps >= start) & (steps < end))[::-1]
        samples = Samples(
            (recording.times[newest_first[0]] - recording.times[newest_first]).tolist(), values[newest_first].tolist()
        )
        series = Series(resource, recording.name, past, limit, samples=samples if is_disk else None)
        forecast = project(series, end * STEP_SECONDS - 1, current_growth(samples, limit) if is_disk else None)
        if forecast is None:
            continue

        actual = peaks[end : end + STEPS_PER_DAY]
        yesterday = peaks[end - STEPS_PER_DAY : end]
        if is_disk:
            yesterday = yesterday + peaks[end - 1] - peaks[end - 1 - STEPS_PER_DAY]
        has_data = np.isfinite(actual + yesterday)
        curve = forecast.curve
        predicted, lower, upper = np.array([curve.predicted, curve.lower, curve.upper])[:, :STEPS_PER_DAY]
        score.error += np.abs(predicted - actual)[has_data].sum()
        score.yesterday_error += np.abs(yesterday - actual)[has_data].sum()
        score.covered += ((lower <= actual) & (actual <= upper))[has_data].tolist()
        finding = forecast_finding(forecast)
        score.warnings += finding is not None and finding.severity != "info"
        score.methods[forecast.backtest.method] += 1
    return score


def score_anomalies(recording: Recording) -> tuple[int, int, int]:
    """Check every five minutes, as a monitor does. Return the windows found, all windows, and the false episodes.

    A sample holds until the next one, for at most an hour. Alarms up to an hour apart are one episode. Windows that end
    in the first four days do not count.
    """
    times = recording.times
    seconds = anomalies.STEP_SECONDS

    # Resample to one row per step and one column per minute.
    minutes = np.arange(times[0] // seconds + 1, times[-1] // seconds)[:, None] * seconds + np.arange(0, seconds, 60)
    latest = np.searchsorted(times, minutes, side="right") - 1
    values = np.ma.masked_where(minutes - times[latest] >= HOUR, recording.values[latest])
    steps = list(zip(minutes[:, 0].tolist(), values.mean(axis=1).tolist(), strict=True))

    # Compare the moving median with the threshold that the preceding week gives.
    length = anomalies.WINDOW_SECONDS // 60
    medians = np.median(np.lib.stride_tricks.sliding_window_view(values.filled(np.nan).ravel(), length), axis=1)
    alarms = []
    for index in range(MIN_HISTORY_SECONDS // seconds, len(steps)):
        week = {start: mean for start, mean in steps[max(0, index - 7 * DAY // seconds) : index] if mean is not None}
        if bounds := anomalies.usual_and_threshold(week, steps[index][0], anomalies.MIN_LATENCY_INCREASE):
            checks = range(index * seconds // 60, (index + 1) * seconds // 60, 5)
            alarms += [minutes.flat[minute] for minute in checks if medians[minute - length] > bounds[1]]

    # Match the alarms (rows) with the labelled windows (columns).
    windows = recording.windows[recording.windows[:, 1] > times[0] + MIN_HISTORY_SECONDS]
    alarm_times = np.array(alarms)
    inside = (windows[:, 0] <= alarm_times[:, None]) & (alarm_times[:, None] <= windows[:, 1])
    episodes = np.diff(alarm_times[~inside.any(axis=1)], prepend=-np.inf) > HOUR
    return int(inside.any(axis=0).sum()), len(windows), int(episodes.sum())


def print_scores(recordings: list[Recording]) -> None:
    found, windows, false_episodes = np.sum([score_anomalies(recording) for recording in recordings], axis=0)
    print(f"Anomalies: {found} of {windows} windows found, with {false_episodes} false episodes.\n")
    print('| Fed in as | Series | Next day, against "same as yesterday" | In the interval | False warnings | Methods |')
    print("|---|---|---|---|---|---|")
    resources: tuple[Resource, ...] = ("connections", "disk")
    for resource in resources:
        scores = []
        for recording in recordings:
            if (score := score_forecasts(recording, resource)).yesterday_error:
                scores.append(score)
                print(f"{recording.name}: {score.error / score.yesterday_error:.2f}", file=sys.stderr)
        if not scores:
            continue
        print(_table_row(resource, scores), flush=True)


def _table_row(resource: Resource, scores: list[ForecastScore]) -> str:
    methods = sum((score.methods for score in scores), Counter[str]())
    relative_error = geometric_mean(score.error / score.yesterday_error for score in scores)
    coverage = np.mean([is_covered for score in scores for is_covered in score.covered])
    warnings = sum(score.warnings for score in scores)
    method_counts = ", ".join(f"{name} {count}" for name, count in methods.most_common())
    return (
        f"| {resource} | {len(scores)} | {relative_error:.2f} | {coverage:.0%} "
        f"| {warnings} of {methods.total()} | {method_counts} |"
    )
