"""From a history to forecasts, anomalies and findings."""

import msgspec
import pytest

from matriarch.insights.forecast.report import build_forecasts
from matriarch.insights.history import DAY, HOUR, HistoryStore, Limits, Usage
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import MetricPoint
from tests.forecasts.history import write_past

NOW = 20_000 * DAY + HOUR
GB = 10**9


def forecasts(*, used=5 * GB, age=1000, minutes=({},), store=None, **past):
    store = store or HistoryStore()
    write_past(store, "orders-1", NOW, **{"days": 4.5, "volume": (used, 10 * GB), "age": age, **past})
    store.record_limits("orders-1", NOW, Limits(97, 200_000_000))
    for ago, extra in enumerate(minutes):
        values = {"volume_used_bytes": used, "volume_bytes": 10 * GB, "transaction_id_age": age, **extra}
        store.record_metrics(MetricPoint(NOW - 60 * ago, "orders-1", connections=20, **values))
    result = build_forecasts(store, "orders-1", NOW)
    assert store.error is None
    store.close()
    return result


def findings(result):
    return [(finding.id, finding.severity) for finding in result.findings]


def test_a_short_history_has_no_forecast():
    result = forecasts(days=3.5, bytes_per_day=GB)
    assert (result.forecasts, len(result.notes)) == ((), 1)


def test_a_new_instance_has_the_forecasts_of_the_cluster_but_none_of_its_volume():
    store = HistoryStore()
    write_past(store, "orders-2", NOW, days=4.5, volume=(GB, 10 * GB))
    result = forecasts(days=0.5, store=store)
    assert [forecast.resource for forecast in result.forecasts] == ["connections", "transaction-ids"]
    assert (result.disk, len(result.notes)) == (None, 1)


@pytest.mark.parametrize(("used", "severity"), [(5 * GB, "info"), (7 * GB, "warning"), (9.5 * GB, "critical")])
def test_a_growing_volume(used, severity):
    result = forecasts(used=used, bytes_per_day=GB)
    disk = result.disk
    assert disk.next_day.value == pytest.approx(used + GB, rel=0.01)
    assert disk.next_day.lower <= disk.next_day.value <= disk.next_day.upper
    assert disk.limit_seconds == pytest.approx((10 - used / GB) * DAY, abs=4 * HOUR)
    assert findings(result) == [("disk-forecast", severity)]
    assert msgspec.convert(msgspec.to_builtins(result), Forecasts) == result


@pytest.mark.parametrize(("age", "expected"), [(190e6, []), (1900e6, [("wraparound-forecast", "critical")])])
def test_transaction_ids_run_out_only_if_autovacuum_is_overdue(age, expected):
    result = forecasts(age=age, ids_per_day=40e6)
    assert findings(result) == expected
    assert (result.forecasts[-1].next_day.upper <= 200e6) == (not expected)


def test_a_peer_copies_the_history_of_sequences(request):
    source = HistoryStore()
    peer = HistoryStore()
    request.addfinalizer(source.close)
    request.addfinalizer(peer.close)
    source.record_limits("orders-1", NOW, Limits(97, 200_000_000))
    source.record_sequences("orders-1", NOW, {("app", "id"): Usage(5, 2**63 - 2)})
    assert peer.import_rows(source.export_rows()["rows"])
    assert (peer.sequences(), peer.limits()) == ({("app", "id"): {NOW - HOUR: (5, 2**63 - 2)}}, None)


@pytest.mark.parametrize(
    ("minutes", "expected"),
    [
        ([{"mean_query_ms": 40}] * 15, ["latency-anomaly"]),
        ([{"errors_per_second": 2}] * 15, ["errors-anomaly"]),
        ([{"mean_query_ms": 6, "errors_per_second": 0.05}] * 15, []),
        ([{"mean_query_ms": 4000}] * 3 + [{"mean_query_ms": 4}] * 12, []),
    ],
)
def test_only_a_large_and_lasting_increase_is_an_anomaly(minutes, expected):
    assert [finding.id for finding in forecasts(minutes=minutes).findings] == expected
