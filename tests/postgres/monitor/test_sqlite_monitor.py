"""The monitor of a SQLite cluster's file."""

from __future__ import annotations

import contextlib
import sqlite3

import pytest

from matriarch.backup.sqlite.in_use import require_unused
from matriarch.backup.sqlite.pod_volume import create_database, maintenance_lock
from matriarch.common.cancellation import StopFlag
from matriarch.postgres.monitoring import MonitorConfig
from tests.postgres.monitor.monitored import Monitor, free_port

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
def path(tmp_path):
    file = tmp_path / "sqlite" / "app.db"
    create_database(file)
    with contextlib.closing(sqlite3.connect(file)) as connection:
        connection.executescript("CREATE TABLE t AS SELECT zeroblob(100000) AS b; DELETE FROM t")
    return file


@pytest.fixture
def monitor(tmp_path, path):
    config = MonitorConfig(
        "notes", "test", "notes-1", volume=str(tmp_path), address="127.0.0.1", metrics_port=free_port()
    )
    started = Monitor(tmp_path, config, "--sqlite", str(path))
    yield started
    started.stop()


async def test_metrics_and_insights_of_a_file(path, monitor):
    with contextlib.closing(sqlite3.connect(path)) as connection:
        (free_pages,) = connection.execute("PRAGMA freelist_count").fetchone()
        connection.executescript("INSERT INTO t VALUES (1)")
        scrape = await monitor.scrape()
    assert scrape.value("matriarch_sqlite_up") == 1
    assert scrape.value("matriarch_sqlite_free_pages") == free_pages > 20
    assert scrape.value("matriarch_sqlite_pages") * 4096 == scrape.value("matriarch_sqlite_size_bytes")
    assert scrape.value("matriarch_sqlite_wal_size_bytes") > 4096
    assert scrape.value("matriarch_volume_size_bytes") > 0
    assert (await monitor.get("/v1/report"))[1]["engine"] == "sqlite"
    assert (await monitor.get("/v1/history"))[1]["points"][0]["instance"] == "notes-1"


async def test_the_monitor_keeps_out_of_a_restore_and_reports_a_missing_file(path, monitor):
    await monitor.scrape()
    with maintenance_lock(path, StopFlag(), timeout=10):
        status, error = await monitor.get("/v1/inspect/integrity")
        assert (status, error["reason"]) == (503, "DatabaseInUse")
        assert (await monitor.scrape()).value("matriarch_sqlite_up") == 1
        require_unused(path)
    path.unlink()
    await monitor.scrape(lambda scrape: scrape.value("matriarch_sqlite_up") == 0)
    assert (await monitor.get("/v1/report"))[0] in (409, 503)
    assert not path.exists()
