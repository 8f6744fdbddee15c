from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.autoscaling import requests
from matriarch.decide.autoscaling.decision import Change
from matriarch.decide.autoscaling.replicas import Load, ReplicaPolicy, next_count, total_load
from matriarch.decide.autoscaling.volume import GIB, GrowthPolicy, VolumeUsage, next_size
from matriarch.reports.insights import History, MetricPoint

GROWTH = GrowthPolicy(max_bytes=100 * GIB, threshold=0.8, cooldown=timedelta(hours=6))
REPLICAS = ReplicaPolicy(minimum=3, maximum=5, connections=50, cpu_cores=2, scale_down_seconds=300)


def outcome(decision):
    return decision.value if isinstance(decision, Change) else decision and decision.reason


def usage(capacity, used, slot=0, forecast=None):
    return VolumeUsage(
        instance="a",
        capacity_bytes=capacity * GIB,
        used_bytes=used * GIB,
        inactive_slot_bytes=slot * GIB,
        forecast_bytes=forecast and forecast * GIB,
    )


@pytest.mark.parametrize(
    ("found", "hours", "expected"),
    [
        (usage(50, 39), None, None),
        (usage(50, 40), None, 60 * GIB),
        (usage(50, 30, forecast=60), 7, 89 * GIB),
        (replace(usage(40, 20), growth_per_second=GIB), None, None),
        (replace(usage(40, 32), growth_per_second=4 * GIB / 3600), None, 66 * GIB),
        (replace(usage(40, 32), growth_per_second=GIB), None, 80 * GIB),
        (usage(90, 85), None, 100 * GIB),
        (usage(100, 85), None, "MaxSizeReached"),
        (usage(50, 45), 5, "CoolingDown"),
        (usage(50, 45, slot=10, forecast=70), None, "InactiveSlot"),
        (usage(50, 30, slot=5, forecast=70), None, None),
    ],
)
def test_volume_growth(found, hours, expected):
    assert outcome(next_size([found], found.capacity_bytes, GROWTH, hours and timedelta(hours=hours))) == expected


@given(st.integers(1, 200), st.integers(0, 200), st.integers(0, 500))
def test_a_volume_never_shrinks_or_passes_the_maximum(capacity, used, forecast):
    decision = next_size([usage(capacity, used, forecast=forecast)], capacity * GIB, GROWTH, None)
    assert not isinstance(decision, Change) or capacity * GIB < decision.value <= GROWTH.max_bytes


def loads(*connections, cpu=0):
    """One sample a minute, the last at time 1000."""
    return [Load(1000 - 60 * age, count, cpu) for age, count in reversed(list(enumerate(reversed(connections))))]


@pytest.mark.parametrize(
    ("history", "instances", "expected"),
    [
        (loads(101, 120), 3, 4),
        (loads(10, 400), 3, None),
        (loads(10, 10, cpu=4.5), 3, 4),
        (loads(900, 900), 5, "MaxInstancesReached"),
        (loads(*[80] * 6), 4, 3),
        (loads(*[81] * 6), 4, None),
        (loads(*[0] * 5), 4, None),
        (loads(*[0] * 6), 3, None),
    ],
)
def test_replica_count(history, instances, expected):
    assert outcome(next_count(history, instances, instances - 1, REPLICAS, now=1010, scaled_at=0)) == expected


def test_stale_samples_and_those_from_before_the_last_change_do_not_count():
    assert next_count(loads(500, 500), 3, 2, REPLICAS, now=2000, scaled_at=0) is None
    assert next_count(loads(500, 500), 3, 2, REPLICAS, now=1010, scaled_at=990) is None


def test_load_is_summed_over_replicas_only_when_all_have_reported():
    points = [MetricPoint(t, name, connections=5) for t, name in ((1, "a"), (1, "b"), (1, "primary"), (2, "a"))]
    assert total_load(points, frozenset("ab")) == [Load(1, 10, 0)]


def test_requests_follow_the_busiest_instance_and_ignore_a_short_peak():
    def history(steps):
        busy = [MetricPoint(n, "a", cpu_cores=9 if n == 3 else 2, memory_bytes=GIB) for n in range(steps)]
        return History(1800, (*busy, *(MetricPoint(n, "b", cpu_cores=0.1) for n in range(steps))))

    assert requests.recommend(history(47), {}) is None
    assert requests.as_quantities(requests.recommend(history(48), {}).value) == {"cpu": "2500m", "memory": "1536Mi"}
    assert requests.recommend(history(48), {"memory": GIB}).value["memory"] == GIB
    assert not requests.is_worth_a_restart({"cpu": 2.2, "memory": GIB}, {"cpu": 2.5, "memory": GIB})
