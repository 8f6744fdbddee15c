"""The monitor's cache, its latency histogram, and the conversion of users' query results."""

import asyncio
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from matriarch.common.cache import Cached
from matriarch.common.exposition import Metrics
from matriarch.monitor.postgresql.custom_queries import rows_to_metrics
from matriarch.monitor.postgresql.statements import QueryLatency, Totals
from matriarch.postgres.monitoring import CustomQuery

QUERY = CustomQuery("jobs", "", "app", labels=("state",))


async def test_callers_share_one_computation_and_a_slow_one_gives_the_previous_result():
    results = asyncio.Queue()
    cached = Cached(results.get, max_age=0)
    assert await cached.latest(0) is None
    results.put_nowait("first")
    assert await asyncio.gather(cached.get(), cached.get()) == ["first", "first"]
    await asyncio.sleep(0.3)
    assert await cached.latest(0) == "first"
    results.put_nowait("second")
    assert await cached.get() == "second"


def test_latency_does_not_decrease_when_statements_are_evicted():
    latency = QueryLatency()
    metrics = Metrics()
    latency.observe(Totals([1, 5], [1000, 10], [50.0, 1.0]))
    latency.observe(Totals([1, 3], [1002, 1], [54.0, 0.0002]))
    latency.observe(Totals([], [], []))
    latency.add_to(metrics)
    name = "matriarch_query_duration_seconds"
    samples = metrics.families[name].samples
    assert (samples[f"{name}_count"], samples[f"{name}_sum"]) == (3, pytest.approx(4.0002))
    assert [samples[f'{name}_bucket{{le="{bound}"}}'] for bound in (0.0001, 1, 2.5, "+Inf")] == [0, 1, 3, 3]


def test_columns_become_metrics():
    row = {"state": None, "sum": Decimal("1.5"), "ok": True, "at": datetime.fromtimestamp(60, UTC), "unknown": None}
    families = rows_to_metrics(QUERY, [row]).families.values()
    assert [family.samples for family in families] == [
        {'jobs_sum{state=""}': 1.5},
        {'jobs_ok{state=""}': 1},
        {'jobs_at{state=""}': 60},
    ]


@pytest.mark.parametrize(
    ("rows", "named"),
    [
        ([{"n": 1}], "state"),
        ([{"state": "a"}], "columns"),
        ([{"state": "a", "?column?": 1}], "column"),
        ([{"state": "a", "n": 1}, {"state": "a", "n": 2}], "labels"),
    ],
)
def test_an_unusable_result_is_an_error(rows, named):
    with pytest.raises(ValueError, match=named):
        rows_to_metrics(QUERY, rows)
