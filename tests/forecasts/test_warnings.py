"""Which histories cause a warning or a larger volume, and how soon."""

import random
from contextlib import closing
from datetime import timedelta

import pytest

from matriarch.decide.autoscaling.volume import GIB, GrowthPolicy, VolumeUsage, next_size
from matriarch.insights.forecast.report import build_forecasts
from matriarch.insights.history import DAY, HOUR, HistoryStore
from matriarch.reports.insights import MetricPoint

START = 20_000 * DAY
POLICY = GrowthPolicy(max_bytes=1000 * GIB, threshold=0.8, cooldown=timedelta(hours=6))


def replay(metrics, hours, days):
    """Yield the forecasts at each of `hours` after `days` of history. Samples are denser shortly before those."""
    checks = {round(hour * 60) for hour in hours}
    minutes = {*range(round(-days * 1440) + 15, max(checks), 30)}
    minutes |= {check - ago for check in checks for ago in (*range(16), *range(16, 60, 2), *range(60, 240, 5))}
    with closing(HistoryStore()) as store:
        for minute in sorted(minutes):
            store.record_metrics(MetricPoint(START + minute * 60, "db-1", **metrics(minute / 60)))
            if minute in checks:
                yield build_forecasts(store, "db-1", START + minute * 60)


def volume(gibibytes, hours, days=6):
    """A volume of 100 GiB that also grows by 0.2 GiB a day, with noise."""
    noise = random.Random(1)

    def metrics(hour):
        used = gibibytes(hour) + 0.2 * hour / 24 + noise.gauss(0, 0.02)
        return {"volume_used_bytes": int(used * GIB), "volume_bytes": 100 * GIB}

    return list(replay(metrics, hours, days))


def connections(count, hours, days, seed=1):
    noise = random.Random(seed)
    return list(
        replay(lambda h: {"connections": round(count(h) + noise.gauss(0, 2)), "max_connections": 100}, hours, days)
    )


def ramp(hour, start, end):
    return min(max((hour - start) / (end - start), 0), 1)


def urgent(report):
    return [finding.severity for finding in report.findings if finding.severity != "info"]


def expansion(report):
    disk = report.disk
    usage = VolumeUsage(
        instance="db-1", capacity_bytes=100 * GIB, used_bytes=int(disk.current), forecast_bytes=disk.next_day.value
    )
    return next_size([usage], 100 * GIB, POLICY, None)


FILLS = {
    "steadily": lambda h: 52 + 48 * ramp(h, 0, 8),
    "from nearly empty": lambda h: 4 + 96 * ramp(h, 0, 8),
    "from nearly full": lambda h: 90 + 10 * ramp(h, 0, 8),
    "in batches": lambda h: 52 + max(round(h * 60) // 10 + 1, 0),
    "on top of daily growth": lambda h: 52 + h / 6 + 48 * ramp(h, 0, 8),
}


@pytest.mark.parametrize("days", [0.2, 6])
@pytest.mark.parametrize("name", FILLS)
def test_growth_that_fills_the_volume_in_eight_hours_is_reported_at_once(name, days):
    before, *during = volume(FILLS[name], [-0.1, 0.4, 1, 3], days)  # A monitor's report can be five minutes old.
    assert urgent(before) == []
    assert [urgent(report) for report in during] == [["critical"]] * 3
    assert during[1].findings[0].evidence["expectedInSeconds"] == pytest.approx(7 * HOUR, rel=0.4)


@pytest.mark.parametrize(("bounded_mib", "is_reported"), [(lambda wal: wal, False), (lambda wal: 48, True)])
def test_wal_is_no_growth_until_it_passes_the_size_at_which_it_is_recycled(bounded_mib, is_reported):
    def metrics(hour):
        wal = 48 + round(96 * hour)
        used = 60 + wal
        return {"volume_used_bytes": used << 20, "volume_bytes": 2 * GIB, "bounded_wal_bytes": bounded_mib(wal) << 20}

    (report,) = replay(metrics, [4], days=0)
    assert (bool(report.findings), report.volume_growth is not None) == (is_reported, is_reported)


def test_the_volume_grows_before_lasting_growth_reaches_the_threshold():
    (report,) = volume(FILLS["steadily"], [3])
    assert report.disk.current < 75 * GIB
    assert 100 * GIB < expansion(report).value < 150 * GIB


ENDED = {
    "one file": lambda h: 20 + 40 * (h >= 0),
    "four hours": lambda h: 22 + 20 * ramp(h, -4, 0),
    "fourteen hours": lambda h: 20 + 50 * ramp(h, -14, 0),
    "two days": lambda h: 20 + 50 * ramp(h, -48, 0),
    "five days": lambda h: 5 + 70 * ramp(h, -120, 0),
    "two imports": lambda h: 20 + 25 * ramp(h, -32, -30) + 25 * ramp(h, -2, 0),
    "WAL is freed at the end": lambda h: 30 + 45 * ramp(h, -6, 0) - 5 * (h >= 0),
}


@pytest.mark.parametrize("name", ENDED)
def test_growth_that_has_ended_causes_no_warning_and_no_expansion(name):
    soon = 0.5 if "days" in name else 0.25  # The end of slow growth takes longer to stand out from the noise.
    reports = volume(ENDED[name], [soon, 1, 2.5, 9, 26], days=8)
    assert [(urgent(report), expansion(report)) for report in reports] == [([], None)] * 5


@pytest.mark.parametrize(("hours", "freeing", "check"), [(6, 0.5, 0.5), (20, 3, 2)])
def test_a_volume_that_shrinks_after_an_import_does_not_grow(hours, freeing, check):
    (report,) = volume(lambda h: 25 + 50 * ramp(h, -hours, 0) - 4 * ramp(h, 0, freeing), [check])
    assert (urgent(report), expansion(report)) == ([], None)


def test_an_hourly_job_is_reported_only_when_it_stops_freeing_its_space():
    reports = volume(lambda h: 60 + 5 * (h % 1 if h < 0 else h), [-0.6, -0.1, 1.4], days=1)
    assert list(map(urgent, reports)) == [[], [], ["critical"]]


@pytest.mark.parametrize("pause", [1 / 3, 1])
def test_growth_in_rare_batches_is_reported_after_the_third(pause):
    (report,) = volume(lambda h: 50 + 6 * pause * max(h // pause + 1, 0), [2.4 * pause], days=1)
    assert urgent(report) == ["critical"]


def test_an_import_that_fits_does_not_grow_the_volume_while_it_runs():
    assert [expansion(report) for report in volume(ENDED["four hours"], [-3.5, -2, -1, 0])] == [None] * 4


RECURRING = {
    "all day": lambda h: 73 + h / 2.4,
    "every hour": lambda h: 73 + h // 1 / 2.4,
    "every night": lambda h: 65 + 10 * (h // 24 + ramp(h % 24, 0, 1)),
    "in office hours": lambda h: 73 + 10 * (h // 24 + ramp(h % 24, 8, 18)),
    "since yesterday": lambda h: 60 + max(h + 30, 0) / 2.4,
}


@pytest.mark.parametrize("name", RECURRING)
def test_growth_that_continues_is_predicted_in_its_pauses_too(name):
    reports = volume(RECURRING[name], [0.7, 5.9, 12.3, 21])
    assert [urgent(report) for report in reports] == [["warning"]] * 4
    assert all(map(expansion, reports))


def test_a_nightly_job_that_frees_its_space_causes_no_warning():
    reports = volume(lambda h: 50 + 10 * ramp(h % 24, 0, 1) * (h % 24 < 2), [0.4, 0.9, 3])
    assert [(urgent(report), expansion(report)) for report in reports] == [([], None)] * 3


def test_growth_that_a_weekly_purge_undoes_causes_no_warning():
    reports = volume(lambda h: 40 + h % 168 / 3.5, [30, 54, 150], days=27)
    assert [report.findings for report in reports] == [()] * 3


def office_hours(hour):
    opens, closes = (8, 20) if hour // 24 % 7 < 5 else (10, 16)
    return 60 if opens <= hour % 24 < closes else 10


@pytest.mark.parametrize("seed", [3, 4, 5])
def test_a_steady_week_does_not_run_out_of_connections(seed):
    for report in connections(office_hours, range(1, 168, 30), 21, seed):
        assert report.findings == ()
        assert 58 < max(report.forecasts[0].curve.predicted) < 70


def test_a_spike_of_connections_is_no_trend():
    for report in connections(lambda h: 90 if 0 <= h < 0.5 else 25 + h / 24, [0.3, 2.5], 14):
        assert urgent(report) == []
        assert report.forecasts[0].next_day.value < 45


def test_leaking_connections_are_reported():
    (report,) = connections(lambda h: 80 + h / 3, [1], 8)
    assert (urgent(report), report.forecasts[0].backtest.method) == (["warning"], "model")


@pytest.mark.parametrize(
    ("earlier", "is_anomaly"),
    [
        pytest.param(lambda h: 0, True, id="a quiet week"),
        pytest.param(lambda h: 150 * (h % 31 < 1), False, id="such bursts are common"),
        pytest.param(lambda h: 5000 * (-60 < h < -58), True, id="one worse incident"),
    ],
)
def test_an_anomaly_is_rare_for_the_week_and_is_reported_while_it_lasts(earlier, is_anomaly):
    reports = replay(lambda h: {"mean_query_ms": 100 if h >= 0 else 10 + earlier(h)}, [0.3, 8], 7)
    assert [bool(report.anomalies) for report in reports] == [is_anomaly] * 2
