"""The metrics and the log of a real PgBouncer."""

from __future__ import annotations

import asyncio
import logging
import subprocess

import aiohttp
import pytest

from matriarch.agent.pooler.metrics import serve_metrics
from matriarch.agent.pooler.output import logged_output
from tests.postgres.monitor.monitored import Scrape, free_port
from tests.postgres.pgpooler import pair, pooler, service

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)


async def test_the_pooler_exports_its_pools_and_reports_when_pgbouncer_is_down(pooler):
    async def scrape() -> Scrape:
        async with aiohttp.ClientSession() as session, session.get(f"http://127.0.0.1:{port}/metrics") as reply:
            return Scrape(await reply.text())

    port = free_port()
    serving = asyncio.create_task(serve_metrics(pooler.folder / f".s.PGSQL.{pooler.port}", "127.0.0.1", port))
    client = await pooler.connect()
    await client.execute("SELECT pg_sleep(0.2)")
    await client.execute("BEGIN")

    metrics = await scrape()
    assert metrics.value("pgbouncer_up") == 1
    assert metrics.value("pgbouncer_pools_client_active_connections", database="app", user="app") == 1
    assert metrics.value("pgbouncer_pools_server_active_connections", database="app", user="app") == 1
    assert metrics.value("pgbouncer_databases_pool_size", name="app") == 10
    assert 0.2 <= metrics.value("pgbouncer_stats_totals_queries_duration_seconds_total", database="app") < 60
    assert metrics.value("pgbouncer_config_max_client_connections") == 100
    assert metrics.value("pgbouncer_used_clients") >= 1

    pooler.program.kill()
    pooler.program.wait()
    assert [(sample.name, sample.value) for sample in (await scrape()).samples] == [("pgbouncer_up", 0)]
    serving.cancel()
    await asyncio.gather(serving, return_exceptions=True)


def test_pgbouncers_output_becomes_log_records(box, caplog):
    with logged_output() as output:
        subprocess.run([box.bin / "pgbouncer", "/missing.ini"], stderr=output, check=False)
    assert [record.levelno for record in caplog.records if record.name == "pgbouncer"] == [
        logging.ERROR,
        logging.CRITICAL,
    ]
    assert "/missing.ini" in caplog.records[0].getMessage()
    assert "UTC" not in caplog.records[0].getMessage()
