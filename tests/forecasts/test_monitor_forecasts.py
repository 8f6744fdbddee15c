"""A real monitor continues a prepared history with samples of a real PostgreSQL, and forecasts from it."""

import asyncio
import math
import time
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from matriarch.common.volume_usage import VolumeMeter
from matriarch.insights.history import DAY, HOUR, HistoryStore, Usage
from matriarch.reports.forecast import FORECAST_PATH, Forecasts
from matriarch.reports.insights import MetricPoint
from tests.forecasts.history import write_past
from tests.postgres.pgbox import eventually

SEQUENCE = ("app", "public.orders_id_seq")
USAGE = Usage(2_000_000_000, 2**31 - 2)
TABLE = "DO $$ BEGIN SET ROLE app; CREATE TABLE orders (id serial); PERFORM setval('orders_id_seq', 2000000001); END $$"
LIMIT = "matriarch_forecast_limit_seconds"


async def test_forecasts_reach_the_document_the_metrics_and_the_report(primary, start_monitor):
    await primary.sql(TABLE, database="app")
    monitor = start_monitor(primary)
    status, document = await monitor.get(FORECAST_PATH)
    assert (status, msgspec.convert(document, Forecasts).forecasts, len(document["notes"])) == (200, (), 1)

    with closing(HistoryStore(primary.paths.volume / "monitor" / "history.db")) as store:

        async def is_sampled() -> bool:
            return bool(store.sequences())

        await eventually(is_sampled, "a sample of the sequence")
        monitor.stop()
        assert list(store.sequences()[SEQUENCE].values()) == [USAGE]
        volume = VolumeMeter(primary.paths.volume).usage()
        past = {"volume": volume, "bytes_per_day": 2**20, "sequences": {SEQUENCE: USAGE}, "values_per_day": 50e6}
        write_past(store, primary.instance, time.time(), days=4.25, **past)

    monitor = start_monitor(primary)
    status, document = await monitor.get(FORECAST_PATH)
    assert status == 200, document
    result = msgspec.convert(document, Forecasts)
    disk, connections, _, sequence = result.forecasts
    assert disk.next_day.value == pytest.approx(volume[0], rel=0.05)
    assert connections.limit < int(await primary.value("SHOW max_connections"))
    assert sequence.limit_seconds == pytest.approx((USAGE.limit - USAGE.used) / 50e6 * DAY, abs=6 * HOUR)
    assert (await monitor.get(FORECAST_PATH))[1]["time"] == result.time

    scrape = await monitor.scrape()
    assert scrape.value(LIMIT, resource="sequence") == sequence.limit_seconds
    assert scrape.value(LIMIT, resource="transaction-ids") == math.inf
    _, report = await monitor.get("/v1/report")
    assert ("sequence-forecast", "critical") in [(finding["id"], finding["severity"]) for finding in report["findings"]]
    assert "numpy" not in await asyncio.to_thread(Path(f"/proc/{monitor.process.pid}/maps").read_text)


async def test_a_new_cluster_reports_a_volume_that_is_filling(primary, start_monitor):
    used, size = VolumeMeter(primary.paths.volume).usage()
    now = time.time()
    with closing(HistoryStore(primary.paths.volume / "monitor" / "history.db")) as store:
        for ago in range(1500, 0, -60):
            earlier = round(used - (size - used) * ago / (8 * HOUR))
            store.record_metrics(MetricPoint(now - ago, primary.instance, volume_used_bytes=earlier, volume_bytes=size))
    monitor = start_monitor(primary)
    _, document = await monitor.get(FORECAST_PATH)
    assert [(finding["id"], finding["severity"]) for finding in document["findings"]] == [("disk-forecast", "critical")]
    assert (await monitor.scrape()).value("matriarch_forecast_volume_full_seconds") == pytest.approx(8 * HOUR, rel=0.2)
