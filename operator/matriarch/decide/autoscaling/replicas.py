"""Decide how many instances the read load needs. Pure.

A new replica costs a full copy of the data, so one is added only for a load that lasts, and removed later still.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.decide.autoscaling.decision import Change, Obstacle
from matriarch.reports.insights import MetricPoint

SCALE_UP_SECONDS = 60
MAX_SAMPLE_AGE_SECONDS = 180
SCALE_DOWN_MARGIN = 0.8  # the remaining replicas must stay below this part of their target, so that none flaps


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaPolicy:
    minimum: int
    maximum: int
    connections: int
    cpu_cores: float | None
    scale_down_seconds: float


@dataclass(frozen=True, slots=True)
class Load:
    """The sum over all read replicas at one time."""

    time: float
    connections: float
    cpu_cores: float


def total_load(points: Iterable[MetricPoint], replicas: frozenset[str]) -> list[Load]:
    """Return the load at each time for which every replica has a sample, oldest first."""
    by_time: dict[float, list[MetricPoint]] = defaultdict(list)
    for point in points:
        if point.instance in replicas and point.connections is not None:
            by_time[point.time].append(point)
    loads = []
    for time, samples in sorted(by_time.items()):
        if len(samples) == len(replicas):
            connections = sum(sample.connections or 0 for sample in samples)
            cpu_cores = sum(sample.cpu_cores or 0 for sample in samples)
            loads.append(Load(time, connections, cpu_cores))
    return loads


def next_count(
    loads: list[Load], instances: int, replicas: int, policy: ReplicaPolicy, *, now: float, scaled_at: float
) -> Change[int] | Obstacle | None:
    """Return the new number of instances, of which `replicas` serve reads now. It changes by one at a time."""
    loads = [load for load in loads if load.time >= scaled_at]
    if (recent := _covering(loads, now, SCALE_UP_SECONDS)) is None:
        return None
    lowest = min(recent, key=lambda load: _replicas_for(load, policy))
    if math.ceil(_replicas_for(lowest, policy)) > replicas:
        evidence = f"For {SCALE_UP_SECONDS} s, {replicas} replicas had at least {_describe(lowest, policy)}."
        if instances >= policy.maximum:
            return Obstacle("MaxInstancesReached", f"{evidence} Raise autoscaling.replicas.maxInstances.")
        return Change(instances + 1, evidence)
    if instances <= policy.minimum or (quiet := _covering(loads, now, policy.scale_down_seconds)) is None:
        return None
    highest = max(quiet, key=lambda load: _replicas_for(load, policy))
    if _replicas_for(highest, policy) > (replicas - 1) * SCALE_DOWN_MARGIN:
        return None
    minutes = policy.scale_down_seconds / 60
    return Change(instances - 1, f"For {minutes:g} min, {replicas} replicas had at most {_describe(highest, policy)}.")


def _covering(loads: list[Load], now: float, seconds: float) -> list[Load] | None:
    """Return the loads of the newest `seconds`, or None if the samples are stale or do not reach that far back."""
    if not loads or now - loads[-1].time > MAX_SAMPLE_AGE_SECONDS or loads[-1].time - loads[0].time < seconds:
        return None
    return [load for load in loads if loads[-1].time - load.time <= seconds]


def _replicas_for(load: Load, policy: ReplicaPolicy) -> float:
    return max(load.connections / policy.connections, load.cpu_cores / policy.cpu_cores if policy.cpu_cores else 0)


def _describe(load: Load, policy: ReplicaPolicy) -> str:
    text = f"{load.connections:.0f} connections (target {policy.connections} each)"
    return f"{text} and {load.cpu_cores:.2f} CPU cores (target {policy.cpu_cores:g} each)" if policy.cpu_cores else text
